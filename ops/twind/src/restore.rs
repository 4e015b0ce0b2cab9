//! `twind restore`: creates a data directory from a backup.

use std::io::{IsTerminal as _, Write as _};

use anyhow::Context as _;
use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};
use twin_node::restore::{RestoreOptions, restore};
use twin_node::token::TOKEN_FILE;

use crate::cli::RestoreArgs;

/// Restores, and prints the result as one line of JSON.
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
    }

    if !manifest.keys {
        eprintln!(
            "the backup has no keys: copy the original node's ca.pem and ca.key into {} before the first start. If they are lost, start \
             once with --new-ca to create a new CA; every gateway then needs new credentials",
            args.data_dir.display()
        );
    }
    eprintln!("{}", next_steps(args, &manifest.created_at));
    if !restored.has_twins {
        eprintln!(
            "warning: the backup has no twins. If an empty cluster took it after the loss, restore an earlier file instead"
        );
    }
    Ok(())
}

fn next_steps(args: &RestoreArgs, taken_at: &str) -> String {
    format!(
        "Everything after {taken_at} is lost. Start the node, and then, with the new admin token in {}:
  1. Resume the sinks (`twinctl sink list`, `twinctl sink resume NAME`). Until then nobody is notified of alarms.
  2. Check the mutes, which are as of the backup.
  3. Send the later price lists and settings again. Devices keep their newer values until you then run `twinctl device release --all`.
  4. Accept the boxes that enrolled later (`twinctl gateway accept`), and repeat later revocations, registrations, replacements and moves.
  5. Run `twinctl doctor`.",
        args.data_dir.join(TOKEN_FILE).display()
    )
}
