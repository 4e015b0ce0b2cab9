//! `twind recover`: creates a one-node cluster from a surviving node's data directory.

use std::io::Write as _;

use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use twin_node::restore::recover::{RecoverOptions, beside, recover};
use twin_node::token::TOKEN_FILE;

use crate::cli::RecoverArgs;

/// Recovers, and prints the result as one line of JSON.
pub(crate) async fn run(args: RecoverArgs) -> anyhow::Result<()> {
    let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
    let style = "recovering {bar:32} {pos}/{len} rows ({per_sec}, {eta} left)";
    bar.set_style(ProgressStyle::with_template(style).context("failed to set up the progress bar")?);

    let to = args.to.unwrap_or_else(|| beside(&args.data_dir));
    let options = RecoverOptions {
        from: args.data_dir,
        also: args.also,
        to,
        lineage: args.lineage,
        key: args.state_key.key()?,
        encrypt_state: args.state_key.encrypt_state,
    };

    let recovered = recover(&options, |rows, about| {
        bar.set_length(about);
        bar.set_position(rows);
    })
    .await;
    bar.finish_and_clear();
    let recovered = recovered?;

    for warning in &recovered.warnings {
        eprintln!("warning: {warning}");
    }
    for id in &recovered.missing_contents {
        eprintln!("content file {id} has no intact copy in the given data directories: upload it again");
    }

    let line = serde_json::json!({
        "event": "recovered",
        "dataDir": options.to,
        "from": options.from,
        "lineage": recovered.lineage,
        "rows": recovered.rows,
        "keys": recovered.keys,
        "sealed": recovered.sealed,
        "adminToken": options.to.join(TOKEN_FILE),
    });
    writeln!(std::io::stdout(), "{line}").context("failed to write the result")?;

    // Print this advice even without a terminal, since an operator reads a script's log after a failure.
    eprintln!(
        "start a node on {} and join new nodes to it. Never start a node of the old cluster again: its other members could still form a \
         majority, and two clusters would accept reports from the stores' gateways. {} is unchanged",
        options.to.display(),
        options.from.display()
    );
    eprintln!(
        "devices keep values that are newer than this node's: send the latest prices again, then run `twinctl device release --all`"
    );
    Ok(())
}
