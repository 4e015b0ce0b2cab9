"""A client of AWS IoT's device shadows and jobs. Runs one command per input line, and prints each result as JSON.

Arguments: MQTT version (3 or 5), host, port (empty for the SDK's default), CA file, client id, certificate file and
key file. Notifications are also printed, as one line of JSON each.
"""

import json
import sys
import threading

from awscrt import auth, mqtt, mqtt_request_response
from awsiot import (
    ModeledClass,
    ServiceStreamOptions,
    V2ServiceException,
    iotjobs,
    iotshadow,
    mqtt5_client_builder,
    mqtt_connection_builder,
)

TIMEOUT_S = 60
saying = threading.Lock()


def plain(value):
    """Converts a response to JSON values, keyed by the attribute names of its class."""
    if isinstance(value, ModeledClass):
        members = {name: getattr(value, name) for name in value.__slots__}
        return {name: plain(member) for name, member in members.items() if member is not None}
    if isinstance(value, list):
        return [plain(item) for item in value]
    return value.timestamp() if hasattr(value, "timestamp") else value


def say(what, value=None):
    # Listeners run on their own threads.
    with saying:
        print(json.dumps({what: plain(value)}), flush=True)


def update(thing, state, version=None):
    sections = {name: value for name, value in state.items() if value is not None}
    removed = {f"{name}_is_nullable": True for name, value in state.items() if value is None}
    request = iotshadow.UpdateShadowRequest(
        thing_name=thing, state=iotshadow.ShadowState(**sections, **removed), version=version
    )
    return client.update_shadow(request).result(TIMEOUT_S)


def get(thing):
    return client.get_shadow(iotshadow.GetShadowRequest(thing_name=thing)).result(TIMEOUT_S)


def delete(thing):
    return client.delete_shadow(iotshadow.DeleteShadowRequest(thing_name=thing)).result(TIMEOUT_S)


def publish(topic: str, body: str) -> None:
    connection.publish(topic, body, mqtt.QoS.AT_LEAST_ONCE)[0].result(TIMEOUT_S)


def open_stream(create, request, what):
    """Returns once the stream is subscribed."""
    established = threading.Event()
    options = ServiceStreamOptions(
        incoming_event_listener=lambda event: say(what, event),
        subscription_status_listener=lambda _: established.set(),
    )
    stream = create(request, options)
    stream.open()
    streams.append(stream)
    assert established.wait(TIMEOUT_S)


def listen(thing):
    request = iotshadow.ShadowDeltaUpdatedSubscriptionRequest(thing_name=thing)
    open_stream(client.create_shadow_delta_updated_stream, request, "delta")
    request = iotshadow.ShadowUpdatedSubscriptionRequest(thing_name=thing)
    open_stream(client.create_shadow_updated_stream, request, "updated")


def listen_named(thing, name):
    request = iotshadow.NamedShadowDeltaUpdatedSubscriptionRequest(thing_name=thing, shadow_name=name)
    open_stream(client.create_named_shadow_delta_updated_stream, request, "delta")


def update_named(thing, name, state):
    state = iotshadow.ShadowState(**state)
    request = iotshadow.UpdateNamedShadowRequest(thing_name=thing, shadow_name=name, state=state)
    return client.update_named_shadow(request).result(TIMEOUT_S)


def get_named(thing, name):
    request = iotshadow.GetNamedShadowRequest(thing_name=thing, shadow_name=name)
    return client.get_named_shadow(request).result(TIMEOUT_S)


def delete_named(thing, name):
    request = iotshadow.DeleteNamedShadowRequest(thing_name=thing, shadow_name=name)
    return client.delete_named_shadow(request).result(TIMEOUT_S)


def listen_jobs(thing):
    request = iotjobs.NextJobExecutionChangedSubscriptionRequest(thing_name=thing)
    open_stream(jobs.create_next_job_execution_changed_stream, request, "next_job")


def pending_jobs(thing):
    request = iotjobs.GetPendingJobExecutionsRequest(thing_name=thing)
    return jobs.get_pending_job_executions(request).result(TIMEOUT_S)


def start_next(thing):
    request = iotjobs.StartNextPendingJobExecutionRequest(thing_name=thing)
    return jobs.start_next_pending_job_execution(request).result(TIMEOUT_S)


def describe_job(thing, job):
    request = iotjobs.DescribeJobExecutionRequest(thing_name=thing, job_id=job)
    return jobs.describe_job_execution(request).result(TIMEOUT_S)


def update_job(thing, job, status, details, version):
    request = iotjobs.UpdateJobExecutionRequest(
        thing_name=thing, job_id=job, status=status, status_details=details, expected_version=version
    )
    return jobs.update_job_execution(request).result(TIMEOUT_S)


version, host, port, ca, client_id, certificate, key = sys.argv[1:]
server = {"endpoint": host, "port": int(port) if port else None, "ca_filepath": ca, "client_id": client_id}
streams = []
# Keep references to these, which close when they are garbage-collected.
connection = None
client = None
jobs = None


def connect3():
    connection = mqtt_connection_builder.mtls_from_path(
        certificate,
        key,
        **server,
        reconnect_min_timeout_secs=1,
        reconnect_max_timeout_secs=2,
        on_connection_resumed=lambda session_present, **_: say("resumes", session_present),
    )
    say("resumes", connection.connect().result(TIMEOUT_S)["session_present"])
    return connection


def connect5():
    connected = threading.Event()
    connection = mqtt5_client_builder.mtls_from_path(
        certificate,
        key,
        **server,
        min_reconnect_delay_ms=1000,
        max_reconnect_delay_ms=2000,
        on_lifecycle_connection_success=lambda _: connected.set(),
    )
    connection.start()
    assert connected.wait(TIMEOUT_S)
    return connection


def connect():
    global client, connection, jobs
    connection = connect5() if version == "5" else connect3()
    options = mqtt_request_response.ClientOptions(2, 4)
    options.operation_timeout_in_seconds = TIMEOUT_S
    client = iotshadow.IotShadowClientV2(connection, options)
    jobs = iotjobs.IotJobsClientV2(connection, options)


def connect_signed():
    """Connects over a WebSocket, with Signature Version 4 instead of the certificate."""
    keys = auth.AwsCredentialsProvider.new_static("id", "secret")
    signed = mqtt_connection_builder.websockets_with_default_aws_signing("eu-west-1", keys, **server)
    signed.connect().result(TIMEOUT_S)


verbs = {
    "connect": connect,
    "connect_signed": connect_signed,
    "publish": publish,
    "get": get,
    "update": update,
    "delete": delete,
    "listen": listen,
    "listen_named": listen_named,
    "update_named": update_named,
    "get_named": get_named,
    "delete_named": delete_named,
    "listen_jobs": listen_jobs,
    "pending_jobs": pending_jobs,
    "start_next": start_next,
    "describe_job": describe_job,
    "update_job": update_job,
}
for line in sys.stdin:
    verb, *arguments = json.loads(line)
    try:
        say("done", verbs[verb](*arguments))
    except V2ServiceException as error:
        problem = error.modeled_error
        say("failed", f"{problem.code} {problem.message}" if problem else repr(error.inner_error))
    except Exception as error:
        say("failed", type(error).__name__)
