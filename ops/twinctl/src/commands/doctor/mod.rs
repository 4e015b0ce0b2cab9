//! `twinctl doctor`: finds a node's problems and suggests remedies. It sends only a few read-only requests.

mod address_conflict;
mod backup;
mod cells;
mod certificate;
mod cluster;
mod elections;
mod finding;
mod gateways;
mod keys;
mod link;
mod load;
mod people;
mod runners;
mod sinks;
mod sites;
mod survey;

use serde::Deserialize;
use twin_client::http::StatusCode;
use twin_client::{ApiPath, Problem};

use self::elections::ElectionCounts;
use self::finding::{DoctorFindings, FindingSeverity};
use self::survey::{NodeRestAddress, NodeSearchOutcome, StaleNodeList};
use crate::cli::ConnectionArgs;
use crate::client::{Client, RawResponse};
use crate::failure::CommandError;
use crate::limits::CLOCK_SKEW_S_MAX;
use crate::output::ResultPrinter;

pub(crate) use self::link::meaning_of_tls;

/// The remedy for a node whose disk is full.
const MAKE_ROOM: &str = "free up space on the data directory's disk; writes resume automatically, without a restart";

/// The part of the OpenAPI document that holds the version.
#[derive(Deserialize)]
struct OpenApiDocument {
    info: OpenApiInfo,
}

#[derive(Deserialize)]
struct OpenApiInfo {
    version: String,
}

/// Carries out `twinctl doctor`.
pub(crate) fn run(client: &Client, connection: &ConnectionArgs, output: ResultPrinter) -> Result<(), CommandError> {
    let mut findings = DoctorFindings::new(output);
    // Keep the original client: the other nodes given on the command line, including any partitioned node, are checked
    // later.
    let given = client;
    let speaker = survey::first_speaker(client);
    let client = speaker.as_ref().unwrap_or(client);

    let seen = match client.inspect(ApiPath::root("healthz")) {
        Ok(seen) if seen.status == StatusCode::OK => seen,
        Ok(seen) => {
            let found = format!("{} returned status {} for /healthz", client.base(), seen.status.as_u16());
            findings.add(
                FindingSeverity::Wrong,
                "reachable",
                &found,
                "this address is not a Twinmesh node, or a proxy is in the way: correct --url",
            )?;
            return findings.end(false);
        }
        Err(failure) => {
            link::unreachable(&mut findings, &failure)?;
            return findings.end(true);
        }
    };
    findings.fine("reachable", &format!("{} is responding", client.base()))?;

    clock(&mut findings, "", &seen)?;
    certificate::check(&mut findings, client.base(), connection.ca.as_deref(), seen.here)?;
    let described = client.inspect(ApiPath::root("openapi.json")).ok();
    // A starting node refuses every request except `/healthz`. Its `/readyz` response gives the reason.
    let is_starting = described
        .as_ref()
        .is_some_and(|seen| Problem::read(seen.status.as_u16(), None, seen.body.as_bytes()).is("not-ready"));
    if !is_starting {
        version(&mut findings, described)?;
    }

    let samples = metrics(client);
    let metrics = load::MetricSums::read(&samples);
    let mut elections = ElectionCounts::default();
    elections.read(&samples);
    ready(&mut findings, client)?;
    if !is_starting {
        load::check(&mut findings, &metrics)?;
    }

    if let Some((speaker, known)) = token(&mut findings, client, given.bases())? {
        gateways::check(&mut findings, &speaker, &metrics)?;
        keys::check(&mut findings, &speaker)?;
        let unserved = cells::check(&mut findings, &speaker, &known)?;
        sinks::check(&mut findings, &speaker, &known)?;
        backup::check(&mut findings, &speaker)?;
        people::check(&mut findings, &speaker)?;
        runners::check(&mut findings, &speaker, &known)?;
        survey::check_others(&mut findings, &speaker, given.bases(), known, &mut elections)?;
        sites::check(&mut findings, &speaker, unserved)?;
    } else {
        // Another node may be a stalled leader, and only the stalled node itself can detect that.
        survey::check_others(&mut findings, client, given.bases(), survey::known_by_copy(client), &mut elections)?;
    }

    elections.check(&mut findings)?;
    findings.end(false)
}

/// Fetches a node's `/metrics`. Returns an empty string on failure.
fn metrics(client: &Client) -> String {
    let seen = client.inspect(ApiPath::root("metrics")).ok().filter(|seen| seen.status == StatusCode::OK);
    seen.map_or_default(|seen| seen.body)
}

/// Checks the node's clock skew. Correctness does not depend on clocks, but people read the timestamps. `whose`
/// prefixes the finding.
fn clock(findings: &mut DoctorFindings, whose: &str, seen: &RawResponse) -> Result<(), CommandError> {
    let Some(there) = seen.date else {
        return findings.add(
            FindingSeverity::Warning,
            "clock",
            &format!("{whose}the response has no valid Date header"),
            "check whether a proxy alters the node's responses",
        );
    };

    let ahead_s = there.as_second() - seen.here.as_second();
    if ahead_s.unsigned_abs() <= CLOCK_SKEW_S_MAX {
        return findings.fine("clock", &format!("{whose}within {CLOCK_SKEW_S_MAX} s of the local clock"));
    }

    let found = format!(
        "{whose}{} s {} the local clock",
        ahead_s.unsigned_abs(),
        if ahead_s > 0 { "ahead of" } else { "behind" }
    );
    findings.add(
        FindingSeverity::Warning,
        "clock",
        &found,
        "timestamps will be misleading: check `timedatectl` on both machines",
    )
}

fn version(findings: &mut DoctorFindings, described: Option<RawResponse>) -> Result<(), CommandError> {
    let ours = env!("CARGO_PKG_VERSION");
    let theirs = described.and_then(|seen| serde_json::from_str::<OpenApiDocument>(&seen.body).ok());
    match theirs.map(|description| description.info.version) {
        Some(version) if version == ours => findings.fine("version", &version),
        Some(version) => {
            let found = format!("the node is version {version}, but twinctl is {ours}");
            findings.add(FindingSeverity::Warning, "version", &found, "use the twinctl version that matches the node")
        }
        None => findings.add(
            FindingSeverity::Warning,
            "version",
            "the node did not report its version",
            "check whether a proxy alters the node's responses",
        ),
    }
}

fn ready(findings: &mut DoctorFindings, client: &Client) -> Result<(), CommandError> {
    let remedy = "wait if the node has just started; otherwise check its log. A single node can be restarted without losing acknowledged \
                  writes; in a cluster, check the other nodes first";
    match client.inspect(ApiPath::root("readyz")) {
        Ok(seen) if seen.status == StatusCode::OK => {
            findings.fine("ready", "accepting writes")?;
            cells::check_stalls(findings, client.base(), &seen.body)?;
            address_conflict::check(findings, &seen.body)
        }
        Ok(seen) => {
            let problem = Problem::read(seen.status.as_u16(), None, seen.body.as_bytes());
            let remedy = remedy_for(&problem).unwrap_or(remedy);
            let found = problem.detail.unwrap_or_else(|| format!("/readyz returned status {}", seen.status.as_u16()));
            findings.add(FindingSeverity::Wrong, "ready", &found, remedy)
        }
        Err(failure) => findings.add(FindingSeverity::Wrong, "ready", &failure.to_string(), remedy),
    }
}

/// The remedy for a refusal by `/readyz`, if its code names the cause.
fn remedy_for(problem: &Problem) -> Option<&'static str> {
    match problem.code.as_deref()? {
        "disk-full" => Some(MAKE_ROOM),
        "address-conflict" => Some(
            "if this node lost its disk, rejoin it to its cluster with --join; otherwise change its --peer address",
        ),
        "storage-failed" => {
            Some("the node is stopping after a storage failure: fix the cause named in the error, then restart it")
        }
        _ => None,
    }
}

/// A client for a node that can respond for the whole cluster, and the REST addresses of all nodes. `None` if no such
/// node is available.
type AnsweringNode = Option<(Client, Vec<NodeRestAddress>)>;

/// Reports a refused token.
fn refused(findings: &mut DoctorFindings, seen: &RawResponse) -> Result<AnsweringNode, CommandError> {
    let problem = Problem::read(seen.status.as_u16(), None, seen.body.as_bytes());
    let (found, remedy) = match (problem.code.as_deref(), problem.detail) {
        (Some("token-expired"), Some(detail)) => {
            (detail, "create a new token with `twinctl token add`, using a token that is still valid")
        }
        _ => (
            "the node refused the token".to_owned(),
            "pass the `admin.token` from this node's data directory to --token-file",
        ),
    };
    findings.add(FindingSeverity::Wrong, "token", &found, remedy)?;
    Ok(None)
}

/// Handles the case that the queried node knows of no active node, by asking the other nodes. If none of them knows of
/// an active node either, checks the token and the cluster against the responding nodes' local replicas. Gateways have
/// no sessions in that case.
fn by_copy(findings: &mut DoctorFindings, client: &Client, given: &[String]) -> Result<AnsweringNode, CommandError> {
    match client.inspect(ApiPath::new("nodes").query("consistency", "stale")) {
        Ok(seen) if seen.status == StatusCode::UNAUTHORIZED => refused(findings, &seen),
        Ok(seen) if seen.status == StatusCode::OK => {
            findings.fine("token", "accepted")?;
            let Some(copy) = StaleNodeList::read(&seen) else { return Ok(None) };
            match survey::speaker_beside(client, given, copy) {
                NodeSearchOutcome::Speaker(speaker, seen) => {
                    let found = format!(
                        "{} is cut off from the other nodes, which are working according to {}",
                        client.base(),
                        speaker.base()
                    );
                    let remedy = "check the network between the nodes (UDP, --peer addresses)";
                    findings.add(FindingSeverity::Warning, "cluster", &found, remedy)?;
                    let known = cluster::check(findings, &speaker, given, &seen.body)?;
                    Ok(Some((speaker, known)))
                }
                NodeSearchOutcome::Copies(copies) => {
                    cluster::check_copies(findings, &copies)?;
                    Ok(None)
                }
            }
        }
        _ => {
            let remedy = "retry when the node is ready, or use a token with scope `operate`";
            findings.add(FindingSeverity::Warning, "token", "not checked: the node returned 503", remedy)?;
            Ok(None)
        }
    }
}

/// Checks that the token is accepted, and then checks the cluster's nodes.
fn token(findings: &mut DoctorFindings, client: &Client, given: &[String]) -> Result<AnsweringNode, CommandError> {
    match client.inspect(ApiPath::new("nodes")) {
        Ok(seen) if seen.status == StatusCode::UNAUTHORIZED => refused(findings, &seen),
        Ok(seen) if seen.status == StatusCode::SERVICE_UNAVAILABLE => by_copy(findings, client, given),
        Ok(seen) => {
            findings.fine("token", "accepted")?;
            if seen.status == StatusCode::FORBIDDEN {
                let found = "nodes not checked: the token is not allowed to list them";
                findings.add(FindingSeverity::Warning, "cluster", found, "use a token with scope `operate`")?;
            }
            let known = cluster::check(findings, client, given, &seen.body)?;
            Ok(Some((client.at(client.base())?, known)))
        }
        Err(failure) => {
            findings.add(
                FindingSeverity::Wrong,
                "token",
                &failure.to_string(),
                "retry; if this persists, check the node's log",
            )?;
            Ok(None)
        }
    }
}
