// A device that uses Azure's SDK for Node. Like azure_device.py, it runs one command per input line, and prints each
// result as JSON.
//
// Arguments: connection string, CA file. If BY_WEBSOCKET is set, the device connects over a WebSocket.

const fs = require("fs");
const readline = require("readline");

const { Client, Message } = require("azure-iot-device");
const { Mqtt, MqttWs } = require("azure-iot-device-mqtt");

const [connection, ca] = process.argv.slice(2);
const client = Client.fromConnectionString(connection, process.env.BY_WEBSOCKET ? MqttWs : Mqtt);
let twin;

function say(what, value) {
  console.log(JSON.stringify({ [what]: value === undefined ? null : value }));
}

async function ownTwin() {
  twin = twin || (await client.getTwin());
  return twin;
}

const verbs = {
  async connect() {
    await client.setOptions({ ca: fs.readFileSync(ca, "utf8") });
    await client.open();
  },
  async get() {
    const { desired, reported } = (await ownTwin()).properties;
    return { desired, reported };
  },
  async patch(reported) {
    const { properties } = await ownTwin();
    await new Promise((done, failed) => properties.reported.update(reported, (error) => (error ? failed(error) : done())));
  },
  async listen() {
    (await ownTwin()).on("properties.desired", (patch) => say("desired", patch));
  },
  async take_calls(name) {
    client.onDeviceMethod(name, (request, response) => {
      response.send(201, { did: request.methodName, with: request.payload }, () => {});
    });
  },
  async send(body) {
    await client.sendEvent(new Message(body));
  },
};

async function serve() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [verb, ...values] = JSON.parse(line);
    try {
      say("done", await verbs[verb](...values));
    } catch (error) {
      say("failed", error.message);
    }
  }
  process.exit();
}

serve();
