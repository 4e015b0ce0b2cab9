//! `twind restore`: a data directory of a backup.

use std::io::{IsTerminal as _, Write as _};

use anyhow::Context as _;
use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};
use twin_node::restore::{RestoreOptions, restore};
use twin_node::token::TOKEN_FILE;

use crate::cli::RestoreArgs;

/// Restores, and says on one line what it was.
pub(crate) fn run(args: &RestoreArgs) -> anyhow::Result<()> {
    let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
    let style = "restoring {bar:32} {pos}/{len} rows ({per_sec}, {eta} left)";
    bar.set_style(ProgressStyle::with_template(style).context("failed to set up the progress bar")?);
    let options = RestoreOptions {
        from: args.from.clone(),
        data_dir: args.data_dir.clone(),
        lineage: args.lineage,
        key: args.state_key.key()?,
        encrypt_state: args.state_key.encrypt_state,
    };
    let restored = restore(&options, |manifest, rows| {
        bar.set_length(manifest.rows_estimate.max(rows));
        bar.set_position(rows);
    });
    bar.finish_and_clear();
    let restored = restored?;
    let manifest = &restored.manifest;
    for warning in &restored.warnings {
        eprintln!("warning: {warning}");
    }
    for id in &restored.missing_contents {
        eprintln!("content file {id} has no intact copy in the folder `content` beside the backup: upload it again");
    }
    let line = serde_json::json!({
        "event": "restored",
        "dataDir": args.data_dir,
        "node": manifest.node,
        "takenAt": manifest.created_at,
        "lineage": restored.lineage,
        "rows": restored.rows,
        "keys": manifest.keys,
        "sealed": restored.sealed,
        "adminToken": args.data_dir.join(TOKEN_FILE),
    });
    writeln!(std::io::stdout(), "{line}").context("failed to write the result")?;
    if std::io::stderr().is_terminal() {
        let size = std::fs::metadata(&args.from).map_or(0, |file| file.len());
        eprintln!(
            "restored {} from the backup taken at {}, as lineage (restore count) {}",
            HumanBytes(size),
            manifest.created_at,
            restored.lineage
        );
        eprintln!(
            "{} contains the restored node's new admin token, which replaces the initial token in the backup. Other tokens and gateways \
             are as of the backup: repeat any revocations made since then",
            args.data_dir.join(TOKEN_FILE).display()
        );
    }
    if !manifest.keys {
        eprintln!(
            "the backup has no keys: copy the original node's ca.pem and ca.key into {} before the first start. If they are lost, start \
             once with --new-ca to create a new CA; every gateway then needs new credentials",
            args.data_dir.display()
        );
    }
    Ok(())
}
