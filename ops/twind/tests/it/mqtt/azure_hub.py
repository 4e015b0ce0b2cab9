"""A back office that uses Azure's service SDK. Runs one command per input line, and prints each result as JSON.

Argument: connection string. REQUESTS_CA_BUNDLE names the CA.
"""

import json
import sys

from azure.iot.hub import IoTHubJobManager, IoTHubRegistryManager
from azure.iot.hub.models import CloudToDeviceMethod, JobRequest, QuerySpecification, Twin, TwinProperties
from azure.iot.hub.sastoken import SasToken
from msrest.exceptions import HttpOperationError

hub = IoTHubRegistryManager.from_connection_string(sys.argv[1])
jobs = IoTHubJobManager.from_connection_string(sys.argv[1])


def twin(tags, desired):
    return Twin(tags=tags, properties=TwinProperties(desired=desired))


def update(device, tags, desired, etag=None):
    return hub.update_twin(device, twin(tags, desired), etag)


def replace(device, tags, desired, etag=None):
    return hub.replace_twin(device, twin(tags, desired), etag)


def create(device, key=None, status="enabled"):
    return hub.create_device_with_sas(device, key, key, status)


def create_x509(device, thumbprint):
    return hub.create_device_with_x509(device, thumbprint, None, "enabled")


def update_device(device, etag, key, status="enabled"):
    return hub.update_device_with_sas(device, etag, key, key, status)


def call(device, method, payload=None, response_timeout=None, connect_timeout=None):
    request = CloudToDeviceMethod(
        method_name=method,
        payload=payload,
        response_timeout_in_seconds=response_timeout,
        connect_timeout_in_seconds=connect_timeout,
    )
    return hub.invoke_device_method(device, request)


def query(text, limit=None, continuation=None):
    page = hub.query_iot_hub(QuerySpecification(query=text), continuation, limit)
    return {"type": page.type, "items": [item.as_dict() for item in page.items], "next": page.continuation_token}


def schedule_update(job, condition, tags, desired, start=None):
    request = JobRequest(
        job_id=job,
        type="scheduleUpdateTwin",
        query_condition=condition,
        update_twin=twin(tags, desired),
        start_time=start,
        max_execution_time_in_seconds=3600,
    )
    return jobs.create_scheduled_job(job, request)


def sign(host, key, policy):
    return str(SasToken(host, key, policy))


verbs = {
    "sign": sign,
    "create": create,
    "create_x509": create_x509,
    "update_device": update_device,
    "get_device": hub.get_device,
    "delete_device": hub.delete_device,
    "get": hub.get_twin,
    "update": update,
    "replace": replace,
    "call": call,
    "query": query,
    "schedule_update": schedule_update,
    "get_job": jobs.get_scheduled_job,
    "cancel_job": jobs.cancel_scheduled_job,
}
for line in sys.stdin:
    verb, *arguments = json.loads(line)
    try:
        done = verbs[verb](*arguments)
        answer = {"done": done.as_dict() if hasattr(done, "as_dict") else done}
    except HttpOperationError as error:
        name, message = error.response.headers["iothub-errorcode"], error.response.json()["Message"]
        if message.startswith("{"):
            message = json.loads(message)
            name, message = f"{message['errorCode']} {name}", message["message"]
        else:
            assert message.startswith(f"ErrorCode:{name};"), message
        answer = {"failed": error.response.status_code, "name": name, "message": message}
    print(json.dumps(answer), flush=True)
