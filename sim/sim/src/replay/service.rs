//! Runs a replay: validates the recordings, claims the state folder, feeds the outbox, and waits for the acks.

use std::path::Path;

use tokio_util::sync::CancellationToken;
use twin_gateway::{Gateway, Options};

use super::error::ReplayError;
use super::feed::RecordingFeeder;
use super::options::ReplayOptions;
use super::progress::{Progress, Standing};
use super::rate::RowPacer;
use super::recording::Recording;
use super::refused::Refused;
use super::source::ReplaySource;
use super::spans::{DeadLetterSpans, RecordingStartState};
use super::state_owner;
use super::watch::ReplayMonitor;
use crate::handled::HandledDeadLetters;
use crate::limits::STOP_DRAIN;

/// A replay that is ready to run: its recordings and state folder are validated.
pub struct Replay {
    options: ReplayOptions,
    recordings: Vec<Recording>,
}

/// The result of a replay in which every row was acked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Total number of rows in all recordings, including those reported by earlier runs.
    pub rows: u64,
    /// Rows reported by this run.
    pub reported_now: u64,
    /// The number of rows that this run dated by the time of the replay although `use_timestamps` is set, because their
    /// timestamps were unusable.
    pub ignored_times: u64,
}

impl Replay {
    /// Checks everything that can be checked without the node. Reads every file to its end; nothing is reported.
    pub fn prepare(options: ReplayOptions) -> Result<Self, ReplayError> {
        if options.credentials.site != options.site {
            return Err(ReplayError::OtherSite { found: options.credentials.site, asked: options.site });
        }
        let recordings = Recording::check_all(&options.files, options.decimal)?;
        if options.use_timestamps {
            recordings.iter().try_for_each(Recording::check_dates)?;
        }
        state_owner::claim(&options.state_dir, &options.credentials)?;
        Ok(Self { options, recordings })
    }

    /// Total number of rows in all recordings.
    pub fn rows(&self) -> u64 {
        self.recordings.iter().map(Recording::rows).sum()
    }

    /// Describes the parts of the recordings that will not be reported, with one line per kind of omission, and adds a
    /// line for each renamed column.
    pub fn left_out(&self) -> Vec<String> {
        let of = |is_it: fn(&Recording) -> bool| {
            let mut files = self.recordings.iter().filter(|recording| is_it(recording)).map(Recording::path);
            let first = files.next()?.display().to_string();
            Some(match files.count() {
                0 => first,
                more => format!("{first} and {more} more"),
            })
        };
        let rows: u64 = self.recordings.iter().map(Recording::skipped).sum();
        let skipped = of(|recording| recording.skipped() > 0)
            .map(|files| format!("skipping {rows} rows without a measurement in {files}"));
        let unnamed = of(Recording::has_unnamed_column).map(|files| format!("skipping an unnamed column in {files}"));
        let why = self.recordings.iter().find_map(Recording::left).unwrap_or_default();
        let left = of(|recording| recording.left().is_some())
            .map(|files| format!("leaving the incomplete last line of {files} for the next run: {why}"));
        let renamed: std::collections::BTreeSet<_> =
            self.recordings.iter().flat_map(Recording::renamed_columns).collect();
        let renamed =
            renamed.into_iter().map(|(header, property)| format!("column {header:?} is reported as {property:?}"));
        skipped.into_iter().chain(unnamed).chain(renamed).chain(left).collect()
    }

    /// Reports the remaining rows and waits until all are acked, however long the node is offline. Must be called
    /// within a Tokio runtime.
    pub async fn run(self, stop: CancellationToken, progress: &dyn Progress) -> Result<Summary, ReplayError> {
        let Self { options, recordings } = self;
        let state_dir = options.state_dir.clone();
        let mut spans = DeadLetterSpans::load(&state_dir)?;
        let handled = HandledDeadLetters::load(&state_dir)?;

        let mut gateway_options = Options::new(options.cluster, options.credentials, options.state_dir);
        gateway_options.outbox_bytes_max = options.outbox_bytes_max;
        gateway_options.lan.clone_from(&options.lan);
        // Each row is a separate report: coalescing would turn two changes into one.
        gateway_options.coalesce = false;
        gateway_options.wait_at_cap = true;
        gateway_options.drain_timeout = STOP_DRAIN;
        gateway_options.agent = format!("twin-sim/{}", env!("CARGO_PKG_VERSION"));
        gateway_options.clock = options.clock.clone();
        let gateway = Gateway::open(gateway_options)?;

        let sources = match ReplaySource::find_all(recordings, &gateway, &state_dir) {
            Ok(sources) => sources,
            Err(error) => {
                gateway.shutdown().await;
                return Err(error);
            }
        };
        let before = Standing::of(&gateway, &sources);

        let work = async {
            open_spans(&mut spans, &gateway, &sources, &state_dir).await?;
            let feed = RecordingFeeder::open(&sources, options.use_timestamps)?;
            feed.run(&gateway, RowPacer::new(options.rate, options.clock.monotonic()), &*options.clock).await?;
            gateway.drained().await?;
            Ok(())
        };
        let ended = tokio::select! {
            ended = work => ended,
            failed = ReplayMonitor::new(&gateway, &sources).run(progress) => Err(failed),
            () = stop.cancelled() => {
                let Standing { rows, reported, acked, .. } = Standing::of(&gateway, &sources);
                Err(ReplayError::Stopped { rows, reported, acked })
            }
        };

        gateway.shutdown().await;
        let standing = Standing::of(&gateway, &sources);
        progress.show(&standing);
        ended?;

        if let Some(refused) = Refused::of(&gateway, &sources, &spans, &handled) {
            return Err(refused.into());
        }
        Ok(Summary {
            rows: standing.rows,
            reported_now: standing.reported - before.reported,
            ignored_times: gateway.status().ignored_times,
        })
    }
}

/// Durably attributes all further dead letters to the recordings in `sources`. Must run before any of their rows is
/// reported. Drains the outbox first, so that the dead letters of other recordings are not misattributed.
async fn open_spans(
    spans: &mut DeadLetterSpans,
    gateway: &Gateway,
    sources: &[ReplaySource],
    state_dir: &Path,
) -> Result<(), ReplayError> {
    let begins = sources.iter().map(|source| RecordingStartState {
        device: source.device().as_str(),
        source: source.name(),
        done: source.rows_before(),
        rows: source.recording().rows(),
    });
    let wanted: Vec<RecordingStartState<'_>> = begins.filter(|begin| spans.wants(*begin)).collect();
    if wanted.is_empty() {
        return Ok(());
    }
    gateway.drained().await?;
    let status = gateway.status();
    for begin in wanted {
        spans.open(begin, status.dead_letters_ever, status.dead_letters_dropped);
    }
    Ok(spans.save(state_dir)?)
}
