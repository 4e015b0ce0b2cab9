//! The case `stores`: each screen gets two files. One is shared by all screens of its store and makes up 80% of the
//! screen's bytes; the other is specific to the screen.

use std::iter::{once, repeat_n};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;

use anyhow::ensure;

use super::args::ContentArgs;
use super::device::{GatewayDownloads, download_all, wrong_bytes_figure};
use super::file::{SourceFile, upload_files};
use super::nginx::Nginx;
use super::store::{ContentStore, LINE};
use super::wait::join;
use crate::bench::BenchmarkContext;
use crate::links::ShapedLine;
use crate::output::{FigureTarget, MeasuredFigure};

pub(super) const CASE: &str = "stores";
/// Target for the payload that crosses the links, as a percentage of the bytes that the screens receive. The
/// theoretical minimum for 200 screens is 20.4%.
const PAYLOAD_PERCENT_MAX: f64 = 20.6;

pub(super) fn run(bench: &mut BenchmarkContext, args: &ContentArgs) -> anyhow::Result<()> {
    let runtime = bench.runtime.handle().clone();
    let timeout = args.timeout();
    let mut spec = bench.node()?;
    let _node = spec.start()?;
    let rest = spec.rest()?;
    let dir = bench.directory("files")?;
    bench.doing(format!("uploading {} files", args.screens + 1));
    let own_bytes = args.screen_bytes / 5;
    let sizes = once(args.screen_bytes - own_bytes).chain(repeat_n(own_bytes, args.screens as usize));
    let files = upload_files(&rest, &dir, sizes, timeout)?;
    let screens: Vec<Vec<&SourceFile>> = files[1..].iter().map(|own| vec![&files[0], own]).collect();

    bench.doing(format!("opening {} stores", args.stores));
    let mut stores = Vec::new();
    let mut downloads = Vec::<GatewayDownloads<'_>>::new();
    for number in 1..=args.stores {
        let line = ShapedLine::open(&runtime, LINE);
        let site = format!("store-{number}");
        let front = line.relay_udp(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), spec.quic)?.to_string();
        let store = ContentStore::create(bench, (&rest, site.as_str()), &front, (args.gateways, args.screens))?;
        let gateways = store.open_gateways()?;
        for (at, gateway) in gateways.iter().enumerate() {
            let of_gateway = screens.iter().skip(at).step_by(gateways.len());
            downloads.push((gateway.address, of_gateway.flatten().copied().collect()));
        }
        let before_bytes = line.down_bytes();
        stores.push((store, gateways, line, before_bytes));
    }

    bench.doing("delivering to the screens");
    // With nginx, all stores would behave identically, so nginx is measured with only one store.
    let peer_line = ShapedLine::open(&runtime, LINE);
    let nginx = Nginx::start(bench, CASE, &dir, &peer_line)?;
    let curls = nginx.as_ref().map(|nginx| nginx.curls(nginx.origin, &screens, timeout)).transpose()?;
    let store_bytes = (u64::from(args.screens) * args.screen_bytes) as f64;
    std::thread::scope(|scope| {
        let peer = curls.map(|curls| scope.spawn(move || curls.finish()));
        let begun = Instant::now();
        for (screen, files) in screens.iter().enumerate() {
            stores.iter().try_for_each(|(store, ..)| store.assign(screen, files))?;
        }
        let wrong_bytes = download_all(&downloads, timeout)?;
        let seconds = begun.elapsed().as_secs_f64();
        let mut payload_bytes = 0;
        let mut ip_bytes = 0;
        for (store, _, line, before_bytes) in &stores {
            let payload = store.payload_bytes()?;
            let ip = line.down_bytes() - before_bytes;
            ensure!(ip >= payload, "{} bypassed its line, which carried {ip} of {payload} bytes", store.site);
            (payload_bytes, ip_bytes) = (payload_bytes + payload, ip_bytes + ip);
        }
        let percent = |bytes: u64| 100.0 * bytes as f64 / (store_bytes * f64::from(args.stores));
        let size = format!(
            "{} stores x {} gateways x {} screens x {} bytes: {:.3} %",
            args.stores,
            args.gateways,
            args.screens,
            args.screen_bytes,
            percent(payload_bytes)
        );
        bench.figures.extend([
            MeasuredFigure::once(CASE, "payload over the lines, of what the screens get", "%", percent(payload_bytes))
                .target(FigureTarget::AtMost(PAYLOAD_PERCENT_MAX))
                .note(size),
            MeasuredFigure::once(CASE, "IP bytes towards the stores, of what the screens get", "%", percent(ip_bytes)),
            wrong_bytes_figure(CASE, "wrong bytes delivered", wrong_bytes),
            MeasuredFigure::once(CASE, "until the last screen has its files", "s", seconds),
        ]);
        if let Some(peer) = peer {
            let seconds = join(peer)?.as_secs_f64();
            let percent = 100.0 * peer_line.tcp_payload_bytes() as f64 / store_bytes;
            bench.figures.extend([
                MeasuredFigure::once(CASE, "nginx and curl: payload over the line", "%", percent),
                MeasuredFigure::once(CASE, "nginx and curl: until the last screen has its files", "s", seconds),
            ]);
        }
        Ok(())
    })
}
