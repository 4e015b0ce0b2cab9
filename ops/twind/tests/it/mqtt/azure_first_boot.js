// A device's first boot with Azure's SDK for Node.js. It takes the same arguments and steps as azure_first_boot.py.

const fs = require("fs");

const { Client } = require("azure-iot-device");
const { Mqtt } = require("azure-iot-device-mqtt");
const { ProvisioningDeviceClient } = require("azure-iot-provisioning-device");
const { Mqtt: ProvisioningMqtt } = require("azure-iot-provisioning-device-mqtt");
const { SymmetricKeySecurityClient } = require("azure-iot-security-symmetric-key");
const { X509Security } = require("azure-iot-security-x509");

const [host, caFile, id, ...secret] = process.argv.slice(2);
const read = (file) => fs.readFileSync(file, "utf8");

async function boot() {
  const x509 = secret.length === 2 ? { cert: read(secret[0]), key: read(secret[1]) } : undefined;
  const security = x509 ? new X509Security(id, x509) : new SymmetricKeySecurityClient(id, secret[0]);
  const { assignedHub, deviceId } = await ProvisioningDeviceClient.create(host, "0ne00000000", new ProvisioningMqtt(), security).register();
  const credential = x509 ? "x509=true" : `SharedAccessKey=${secret[0]}`;
  const client = Client.fromConnectionString(`HostName=${assignedHub};DeviceId=${deviceId};${credential}`, Mqtt);
  await client.setOptions({ ca: read(caFile), ...x509 });
  await client.open();
  const { properties } = await client.getTwin();
  await new Promise((done, failed) => properties.reported.update({ hub: assignedHub }, (error) => (error ? failed(error) : done())));
  await client.close();
}

boot().then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
