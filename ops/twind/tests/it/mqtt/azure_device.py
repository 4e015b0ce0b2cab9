"""A device that uses Azure's SDK. Runs one command per input line, and prints each result as JSON.

Arguments: connection string, CA file, and optionally a certificate file and its key file. Desired changes, method
calls and connection changes are also printed, as one line of JSON each.

SASTOKEN_TTL is the lifetime of tokens in seconds. If BY_WEBSOCKET is set, the device connects over a WebSocket.
"""

import json
import os
import sys
import threading

from azure.iot.device import X509, IoTHubDeviceClient, Message, MethodResponse
from azure.iot.device.exceptions import ClientError

saying = threading.Lock()


def say(what, value=None):
    # Handlers run on their own threads.
    with saying:
        print(json.dumps({what: value}), flush=True)


def answer(request):
    say("called", {"name": request.name, "payload": request.payload})
    payload = {"did": request.name, "with": request.payload}
    device.send_method_response(MethodResponse.create_from_method_request(request, 201, payload))


def send(body, properties):
    message = Message(body)
    message.message_id = "m-1"
    message.custom_properties = properties
    device.send_message(message)


def listen():
    device.on_twin_desired_properties_patch_received = lambda patch: say("desired", patch)


def take_calls():
    device.on_method_request_received = answer


with open(sys.argv[2]) as ca:
    trusted = ca.read()
if len(sys.argv) > 3:
    fields = dict(field.split("=", 1) for field in sys.argv[1].split(";"))
    device = IoTHubDeviceClient.create_from_x509_certificate(
        X509(*sys.argv[3:]), fields["HostName"], fields["DeviceId"], server_verification_cert=trusted
    )
else:
    ttl = int(os.environ.get("SASTOKEN_TTL", 3600))
    device = IoTHubDeviceClient.create_from_connection_string(
        sys.argv[1], server_verification_cert=trusted, sastoken_ttl=ttl, websockets="BY_WEBSOCKET" in os.environ
    )
device.on_connection_state_change = lambda: say("connected", device.connected)
verbs = {
    "connect": device.connect,
    "get": device.get_twin,
    "patch": device.patch_twin_reported_properties,
    "send": send,
    "listen": listen,
    "take_calls": take_calls,
    "disconnect": device.disconnect,
}
for line in sys.stdin:
    verb, *arguments = json.loads(line)
    try:
        say("done", verbs[verb](*arguments))
    except Exception as error:
        # The SDK wraps the service's errors in a ClientError.
        if type(error) is ClientError and error.__cause__:
            error = error.__cause__
        say("failed", type(error).__name__)
