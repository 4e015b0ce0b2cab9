"""A device's first boot with Azure's SDK: it asks the provisioning service for its hub, connects there, and reports.

Arguments: host, the CA's file, the device's id, and either its key or the files of its certificate and private key.
"""

import sys
from pathlib import Path

from azure.iot.device import X509, IoTHubDeviceClient, ProvisioningDeviceClient

host, ca_file, registration_id, *secret = sys.argv[1:]
trust = {"server_verification_cert": Path(ca_file).read_text()}
if len(secret) == 1:
    service = ProvisioningDeviceClient.create_from_symmetric_key(host, registration_id, "0ne00000000", secret[0], **trust)
    create_device, credential = IoTHubDeviceClient.create_from_symmetric_key, secret[0]
else:
    credential = X509(*secret)
    service = ProvisioningDeviceClient.create_from_x509_certificate(host, registration_id, "0ne00000000", credential, **trust)
    create_device = IoTHubDeviceClient.create_from_x509_certificate
service.provisioning_payload = {"modelId": "dtmi:example:Fridge;1"}
state = service.register().registration_state
device = create_device(credential, state.assigned_hub, state.device_id, **trust)
device.patch_twin_reported_properties({"hub": state.assigned_hub})
device.shutdown()
