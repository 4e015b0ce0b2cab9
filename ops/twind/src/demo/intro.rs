//! The demo's introduction: what is running, and what to try.

use std::fmt::Write as _;
use std::path::Path;

use super::SITE;
use super::screen::ColourPainter;
use super::status::grouped;

/// A warning that an unoptimised build gives worse performance figures, ending with a newline. Empty in a release
/// build.
const BUILD_NOTE: &str = if cfg!(debug_assertions) {
    "  Unoptimised build: less load and much slower acks than with --release.\n"
} else {
    ""
};

/// The values shown in the introduction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DemoIntro<'a> {
    pub(crate) http_url: &'a str,
    /// A link that opens the console, already signed in.
    pub(crate) console: &'a str,
    /// A sign-in link for the main store's manager.
    pub(crate) manager: Option<&'a str>,
    pub(crate) quic: &'a str,
    pub(crate) data_dir: &'a Path,
    pub(crate) temporary: bool,
    pub(crate) stores: u64,
    /// The numbers of gateways and devices in the main store.
    pub(crate) gateways: usize,
    pub(crate) devices: usize,
    /// Number of nodes. With several, the demo kills the leader once, and again whenever `k` is pressed.
    pub(crate) nodes: usize,
    /// Whether the default REST port was in use, so that the demo chose another port.
    pub(crate) other_port: bool,
    /// Whether the REST API uses TLS, as it does on non-loopback addresses. curl then needs the CA.
    pub(crate) tls: bool,
}

impl DemoIntro<'_> {
    fn title(&self) -> String {
        let size = format!("{} gateways and {} devices", self.gateways, grouped(self.devices as u64));
        if self.stores > 1 {
            format!("{} stores; the main one has {size}", self.stores)
        } else {
            format!("a store with {size}")
        }
    }

    /// The short introduction for a terminal. Pressing `c` prints the commands.
    pub(crate) fn head(&self, paint: ColourPainter) -> String {
        let title = self.title();
        let manager = self.manager.map_or_default(|link| format!("  as the store's manager: {link}\n"));
        let kill = if self.nodes > 1 { "k kills the leader · " } else { "" };
        format!(
            "\n  {} · {title}\n{BUILD_NOTE}  {}\n{manager}  c commands · o new console link · {kill}Ctrl-C stops\n\n",
            paint.bold("Twinmesh"),
            paint.bold(self.console)
        )
    }

    /// The full introduction, with commands to paste.
    pub(crate) fn text(&self, paint: ColourPainter) -> String {
        let Self { http_url, quic, data_dir, .. } = self;
        let mut out = String::new();
        let title = self.title();
        let _ = writeln!(out, "\n  {} · {title}\n{BUILD_NOTE}", paint.bold("Twinmesh"));

        let port = if self.other_port { "  (8080 is taken)" } else { "" };
        let kept = if self.temporary { "removed at the end" } else { "kept" };
        let token = shell_word(&data_dir.join("admin.token").display().to_string());
        let _ = writeln!(out, "  console   {}", paint.bold(self.console));
        let _ = writeln!(out, "            this sign-in link works once, within a minute; press o for a new link");
        if let Some(link) = self.manager {
            let _ = writeln!(out, "  manager   {link}");
            let _ = writeln!(
                out,
                "            signs in as the main store's manager, once, within 15 minutes; use a private window"
            );
        }
        let _ = writeln!(out, "  REST      {http_url}{port}    API reference: {http_url}/docs");
        let _ = writeln!(out, "  QUIC      {quic}    address for gateways");
        let _ = writeln!(out, "  data      {}    {kept}; the admin token is in admin.token", data_dir.display());

        let ca = shell_word(&data_dir.join("ca.pem").display().to_string());
        let ca = if self.tls { format!(" --cacert {ca}") } else { String::new() };
        let _ = writeln!(out, "\n  Try these in another terminal. First set the token and the address:\n");
        // The printed commands pass the token through a pipe, because other users of the machine can read a process's
        // arguments.
        let _ = writeln!(out, "    auth() {{ echo \"Authorization: Bearer $(cat {token})\"; }}; api={http_url}/api/v1");
        let json = "-H 'content-type: application/json'";
        for (what, command) in [
            ("read a twin: reported and desired properties, and their state", "$api/twins/label-0001".to_owned()),
            (
                "set a price; the label applies it within about a second",
                format!("-X PATCH {json} -d '{{\"price\": 9.99}}' $api/twins/label-0001/desired"),
            ),
            (
                "set a price that the label rejects",
                format!("-X PATCH {json} -d '{{\"price\": -1}}' $api/twins/label-0002/desired"),
            ),
            ("stream the main store's events", format!("-N \"$api/events?site={SITE}\"")),
            ("call a method: blink a label", format!("-X POST {json} -d '{{}}' $api/twins/label-0001/methods/blink")),
        ] {
            let _ = writeln!(out, "    {}", paint.dim(&format!("# {what}")));
            let _ = writeln!(out, "    auth | curl -s{ca} -H @- {command}");
        }

        if self.nodes > 1 {
            let _ = writeln!(
                out,
                "\n  {} nodes are running. To show a failover, the store's leader is killed shortly, and whenever you press k.",
                self.nodes
            );
        }
        let _ = writeln!(out, "\n  Press Ctrl-C to stop.\n");
        out
    }
}

/// Quotes `text`, if necessary, for a shell's `$(...)` inside double quotes.
fn shell_word(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-+=:@%".contains(c)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_name_token_file_and_address() {
        let intro = DemoIntro {
            manager: None,
            http_url: "http://127.0.0.1:8080",
            console: "http://127.0.0.1:8080/#code=x",
            quic: "127.0.0.1:7443",
            data_dir: Path::new("/tmp/a demo"),
            temporary: true,
            stores: 50,
            gateways: 10,
            devices: 1000,
            nodes: 3,
            other_port: false,
            tls: false,
        };
        let text = intro.text(ColourPainter(false));
        let head = intro.head(ColourPainter(false));
        assert!(head.lines().all(|line| line.chars().count() < 80) && head.contains("/#code=x"), "{head}");
        for printed in [&head, &text] {
            assert_eq!(printed.contains("Unoptimised"), cfg!(debug_assertions));
        }
        assert!(text.contains(
            "auth() { echo \"Authorization: Bearer $(cat '/tmp/a demo/admin.token')\"; }; api=http://127.0.0.1:8080/api/v1"
        ));
        for part in ["$api/twins/label-0001", "-X PATCH", "/events?site=demo", "1,000 devices", "removed at the end"] {
            assert!(text.contains(part), "{part} in\n{text}");
        }
    }
}
