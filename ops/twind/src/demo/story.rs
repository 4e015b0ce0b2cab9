//! Plays the demo's scenes in order. Each scene's line is printed only after the scene has acted and observed the
//! outcome.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use twin_client::Client;
use twin_sim::store::Store;
use twin_wires::mailbox::Mailbox;

use super::cluster::ThreeNodeCluster;
use super::loss::{self, KillTally};
use super::nodes::DemoNodes;
use super::proxy::{self, ProxyProcess};
use super::retry::pause;
use super::screen::DemoTerminal;
use super::{fridge, placement, prices};

/// Pause before the next scene begins, so that the user can read the previous scene's line.
const READING_TIME: Duration = Duration::from_secs(3);

/// Everything that the scenes act on.
pub(crate) struct Stage<'a> {
    pub(crate) rest: Client,
    pub(crate) nodes: &'a DemoNodes,
    pub(crate) store: &'a Store,
    /// The proxy's process, or `None` if the store has only one gateway.
    pub(crate) proxy: Option<&'a ProxyProcess>,
    pub(crate) screen: &'a DemoTerminal,
    /// Locked by a scene that waits for an e-mail.
    pub(crate) mailbox: Mutex<Mailbox>,
    /// Whether the warm fridge's alarm was open before this run.
    pub(crate) had_alarm: bool,
    pub(crate) kills: Cell<KillTally>,
    /// Notified to request that the leader of the store's cell be killed.
    pub(crate) kill_wanted: Notify,
}

impl Stage<'_> {
    /// Plays the scenes, and then handles further kill requests. If the demo has a time limit (`lasts`), the kill comes
    /// after a third of it, and unfinished scenes are skipped.
    pub(crate) async fn play(&self, lasts: Option<Duration>) -> anyhow::Result<()> {
        let Some(trio) = self.nodes.trio() else { return self.play_until_kill().await };

        let script = async {
            if let Some(lasts) = lasts {
                self.play_for((lasts / 3).saturating_sub(loss::LEAD_TIME)).await?;
            } else {
                self.play_until_kill().await?;
                pause(READING_TIME).await;
            }
            self.kill_wanted.notify_one();
            anyhow::Ok(())
        };
        tokio::try_join!(self.serve_kills(trio), script).map(drop)
    }

    async fn serve_kills(&self, trio: &Arc<ThreeNodeCluster>) -> anyhow::Result<()> {
        loop {
            self.kill_wanted.notified().await;
            loss::scene(self, trio).await?;
        }
    }

    /// Plays the scenes that precede the kill, and returns after exactly `time`. Scenes that are unfinished by then are
    /// skipped.
    async fn play_for(&self, time: Duration) -> anyhow::Result<()> {
        let (played, ()) = tokio::join!(tokio::time::timeout(time, self.play_until_kill()), pause(time));
        played.unwrap_or_else(|_| {
            self.screen.tell("Skipped the unfinished scenes: a third of --seconds has passed.");
            self.restart_proxy()
        })
    }

    async fn play_until_kill(&self) -> anyhow::Result<()> {
        self.screen.tell(&fridge::scene(self).await);
        pause(READING_TIME).await;

        self.screen.tell(&prices::scene(self).await);
        pause(READING_TIME).await;

        self.screen.tell(&placement::scene(self).await);
        pause(READING_TIME).await;

        self.screen.tell(&proxy::scene(self).await);
        self.restart_proxy()
    }

    fn restart_proxy(&self) -> anyhow::Result<()> {
        self.proxy.map_or(Ok(()), ProxyProcess::ensure_running)
    }
}
