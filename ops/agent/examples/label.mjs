// A shelf label behind twin-agent: reports its battery, shows prices and answers method calls.
import { request } from "node:http";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";

const socketPath = process.env.TWIN_AGENT_SOCKET ?? "/run/twin-agent/agent.sock";

async function api(method, path, body) {
  const response = await new Promise((resolve, reject) =>
    request({ socketPath, method, path: `/v1${path}`, agent: false }, resolve).on("error", reject).end(JSON.stringify(body)));
  if (response.statusCode >= 400) throw new Error((await json(response)).detail);
  return response;
}

await api("PATCH", "/twins/label-7/reported", { battery: 98 });
for await (const line of createInterface(await api("GET", "/events?twins=label-7&calls=true"))) {
  if (!line.startsWith("data: ")) continue;
  const event = JSON.parse(line.slice(6));
  if (event.method) {
    await api("POST", `/calls/${event.id}`, { payload: `${event.method} done` });
  } else if ("price" in event.desired) {
    console.log(`${event.twin} shows ${event.desired.price}`);
    await api("POST", "/twins/label-7/applied", { revision: event.revision });
  }
}
throw new Error("the agent has stopped"); // Let a service manager restart this program.
