//! The box's cache of contents, and the keys that their signatures are verified with.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use twin_gateway::{Gateway, Options};
use twin_gateway_content::{ContentCache, ContentOptions, SigningKey};

use crate::cli::ContentArgs;

pub(crate) struct Contents {
    pub(crate) cache: ContentCache,
    /// The signing keys. They come only from the box's own settings, so that no cluster token can add a key.
    pub(crate) keys: BTreeMap<String, SigningKey>,
}

/// The validated values of the `--content-*` flags.
pub(crate) struct ContentSettings {
    options: ContentOptions,
    keys: BTreeMap<String, SigningKey>,
}

impl ContentSettings {
    pub(crate) fn parse(args: &ContentArgs, gateway: &Options) -> anyhow::Result<Self> {
        let mut options = ContentOptions::new(gateway);
        options.cache_bytes_max = u64::from(args.cache_mib) << 20;
        if !args.listen.is_empty() {
            let listen: SocketAddr =
                args.listen.parse().context("--content-listen takes IP:PORT, or \"\" for no server")?;
            options.listen = Some(listen);
        }
        let mut keys = BTreeMap::new();
        for entry in args.keys.iter().map(|entry| entry.trim()).filter(|entry| !entry.is_empty()) {
            let key = entry.split_once('=').and_then(|(name, key)| Some((name, key.parse::<SigningKey>().ok()?)));
            let (name, key) =
                key.with_context(|| format!("--content-keys takes NAME=MINISIGN-PUBLIC-KEY, not {entry:?}"))?;
            ensure!(keys.insert(name.to_owned(), key).is_none(), "--content-keys names {name:?} twice");
        }
        Ok(Self { options, keys })
    }

    pub(crate) fn open(self, gateway: &Gateway) -> anyhow::Result<Contents> {
        let cache = ContentCache::open(gateway, self.options).context("cannot open the content cache")?;
        Ok(Contents { cache, keys: self.keys })
    }
}
