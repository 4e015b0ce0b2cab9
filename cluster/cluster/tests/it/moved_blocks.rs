//! A move copies a site's series blocks while the site is still open, and afterwards copies the blocks that changed
//! meanwhile.

use bytes::Bytes;
use twin_cluster::{CellHandle, MoveBreakpoint};
use twin_cluster_harness::cells::{add_cell, leader};
use twin_cluster_harness::moves::{Cells, led, new_site};
use twin_cluster_harness::nodes::Three;
use twin_core::ids::SiteId;
use twin_storage::RowChange;
use twin_storage::families::RowType;
use twin_testkit::until;

const BLOCKS: RowType = RowType::SERIES_BLOCK;

fn blocks(cell: &CellHandle, site: &SiteId) -> Vec<(Bytes, Bytes)> {
    cell.feature_context().reader().scan(BLOCKS.family, &BLOCKS.site_prefix(None, site), None, usize::MAX).unwrap().rows
}

/// Writes or deletes series blocks. Each change is a block number and a fill byte; `None` deletes the block. The blocks
/// are large, so that a few fill several pages.
async fn write(cells: &[CellHandle], site: &SiteId, changes: &[(u8, Option<u8>)]) {
    for (number, fill) in changes {
        let key = [&BLOCKS.site_prefix(None, site)[..], &[*number]].concat().into();
        let row = RowChange { family: BLOCKS.family, key, value: fill.map(|fill| vec![fill; 150_000].into()) };
        led(cells, async |cell| cell.feature_context().lead()?.commit_rows(vec![row.clone()]).await).await;
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn series_blocks_changed_during_a_site_move_arrive_and_a_cancelled_copy_is_deleted() {
    let three = Three::start().await;
    add_cell(&three, "berlin", 1).await;
    let cells = Cells::of(&three).await;
    for case in ["undisturbed", "new-leader", "cancelled"] {
        let site = SiteId::new(case).unwrap();
        new_site(&cells.first, &site).await;
        write(&cells.first, &site, &[1, 2, 3, 4, 5, 6].map(|number| (number, Some(0)))).await;
        cells.first.iter().for_each(|node| node.registry().hold_moves(Some(MoveBreakpoint::BlocksCopied)));
        cells.begin(&site, "berlin", "").await;
        until("the move is held", || cells.first.iter().any(|node| node.registry().holds_move())).await;
        let berlin = &cells.berlin[leader(&cells.berlin, |_| true).await];
        assert_eq!(blocks(berlin, &site).len(), 6, "{case}: copied before the seal");

        write(&cells.first, &site, &[(0, Some(1)), (2, None), (4, Some(1)), (6, None)]).await;
        let old_leader = leader(&cells.first, |_| true).await;
        let expected = blocks(&cells.first[old_leader], &site);
        match case {
            "new-leader" => cells.first[(old_leader + 1) % 3].usurp().await,
            "cancelled" => cells.begin(&site, "first", "").await,
            _ => {}
        }
        cells.first.iter().for_each(|node| node.registry().hold_moves(None));
        let (to, here, other) = if case == "cancelled" {
            ("first", &cells.first, &cells.berlin)
        } else {
            ("berlin", &cells.berlin, &cells.first)
        };
        assert_eq!(cells.settled(&site, to).await.cell, to, "{case}");
        assert!(blocks(&here[leader(here, |_| true).await], &site) == expected, "{case}");
        until("the other cell has no block", || other.iter().all(|cell| blocks(cell, &site).is_empty())).await;
    }
    drop(cells);
    three.stop().await;
}
