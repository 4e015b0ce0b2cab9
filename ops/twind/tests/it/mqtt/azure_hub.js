// A back office that uses Azure's service SDK for Node. Like azure_hub.py, it runs one command per input line, and
// prints each result as JSON.
//
// Argument: connection string. NODE_EXTRA_CA_CERTS names the CA.

const readline = require("readline");

const { Client, JobClient, Registry } = require("azure-iothub");

const [connection] = process.argv.slice(2);
const registry = Registry.fromConnectionString(connection);
const client = Client.fromConnectionString(connection);
const jobs = JobClient.fromConnectionString(connection);

const body = async (answer) => (await answer).responseBody;

/** A twin's data, without its reference to the registry client. */
const plain = ({ deviceId, etag, tags, properties }) => ({ deviceId, etag, tags, properties });

const verbs = {
  create: (deviceId) => body(registry.create({ deviceId })),
  get_device: (deviceId) => body(registry.get(deviceId)),
  delete_device: async (deviceId) => void (await registry.delete(deviceId)),
  get: async (deviceId) => plain(await body(registry.getTwin(deviceId))),
  /** Sends back the twin as it was read, with these changes. */
  async update(deviceId, tags, desired, etag) {
    const twin = await body(registry.getTwin(deviceId));
    Object.assign(twin.tags, tags);
    Object.assign(twin.properties.desired, desired);
    return plain(await body(registry.updateTwin(deviceId, twin, etag || twin.etag)));
  },
  call: async (deviceId, methodName, payload) => {
    const { status, payload: answer } = (await client.invokeDeviceMethod(deviceId, { methodName, payload })).result;
    return { status, payload: answer };
  },
  async query(text, limit) {
    const query = registry.createQuery(text, limit);
    const items = [];
    while (query.hasMoreResults) {
      items.push(...(await query.nextAsTwin()).result.map((twin) => twin.deviceId));
    }
    return items;
  },
  schedule_call: async (jobId, condition, methodName, payload) =>
    (await jobs.scheduleDeviceMethod(jobId, condition, { methodName, payload, responseTimeoutInSeconds: 300 }, new Date(), 3600)).jobStatus,
  get_job: async (jobId) => (await jobs.getJob(jobId)).jobStatus,
  async list_jobs(type, status, limit) {
    const query = jobs.createQuery(type, status, limit);
    const ids = [];
    while (query.hasMoreResults) {
      ids.push(...(await query.next(query.continuationToken)).result.map((job) => job.jobId));
    }
    return ids;
  },
  /** Returns a query's raw rows, for projections that are not twins. */
  async ask(text) {
    const query = registry.createQuery(text);
    const rows = [];
    while (query.hasMoreResults) {
      rows.push(...(await query.next(query.continuationToken)).result);
    }
    return rows;
  },
};

async function serve() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [verb, ...values] = JSON.parse(line);
    let answer;
    try {
      answer = { done: await verbs[verb](...values) };
    } catch (error) {
      const status = error.response && error.response.statusCode;
      answer = { failed: status || 0, name: error.name, message: error.message };
    }
    console.log(JSON.stringify(answer));
  }
  process.exit();
}

serve();
