// A shelf label behind twin-agent: reports its battery, shows prices and answers method calls. The Program.cs of `dotnet new console`.
using System.Net.Http.Json;
using System.Net.Sockets;
using System.Text.Json.Nodes;

var path = Environment.GetEnvironmentVariable("TWIN_AGENT_SOCKET") ?? "/run/twin-agent/agent.sock";
var api = new HttpClient(new SocketsHttpHandler {
    UseProxy = false,
    ConnectCallback = async (_, cancel) => {
        var socket = new Socket(AddressFamily.Unix, SocketType.Stream, ProtocolType.Unspecified);
        await socket.ConnectAsync(new UnixDomainSocketEndPoint(path), cancel);
        return new NetworkStream(socket, ownsSocket: true);
    },
}) { BaseAddress = new Uri("http://agent/v1/") };

(await api.PatchAsJsonAsync("twins/label-7/reported", new { battery = 98 })).EnsureSuccessStatusCode();
using var events = new StreamReader(await api.GetStreamAsync("events?twins=label-7&calls=true"));
while (await events.ReadLineAsync() is { } line) {
    if (!line.StartsWith("data: ")) continue;
    var data = JsonNode.Parse(line[6..])!;
    if (data["method"] is { } method) {
        (await api.PostAsJsonAsync($"calls/{data["id"]}", new { payload = $"{method} done" })).EnsureSuccessStatusCode();
    } else if (data["desired"]!["price"] is { } price) {
        Console.WriteLine($"{data["twin"]} shows {price}");
        (await api.PostAsJsonAsync("twins/label-7/applied", new { revision = (long)data["revision"]! })).EnsureSuccessStatusCode();
    }
}
throw new IOException("the agent has stopped"); // Let a service manager restart this program.
