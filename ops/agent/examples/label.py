"""A shelf label behind twin-agent: reports its battery, shows prices and answers method calls."""
import http.client, json, os, socket


def api(method, path, body=None):
    connection = http.client.HTTPConnection("agent")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(os.environ.get("TWIN_AGENT_SOCKET", "/run/twin-agent/agent.sock"))
    connection.request(method, "/v1" + path, None if body is None else json.dumps(body))
    response = connection.getresponse()
    if response.status >= 400:
        raise RuntimeError(json.load(response)["detail"])
    return response


api("PATCH", "/twins/label-7/reported", {"battery": 98})
for line in api("GET", "/events?twins=label-7&calls=true"):
    if not line.startswith(b"data: "):
        continue
    event = json.loads(line[6:])
    if "method" in event:
        api("POST", f"/calls/{event['id']}", {"payload": event["method"] + " done"})
    elif "price" in event["desired"]:
        print(event["twin"], "shows", event["desired"]["price"], flush=True)
        api("POST", "/twins/label-7/applied", {"revision": event["revision"]})
raise SystemExit("the agent has stopped")  # Let a service manager restart this program.
