//! Tests that create, delete and recreate twins with the same ids across three cells, while sites move and are deleted,
//! messages are delayed, and leaders fail.

use std::collections::BTreeMap;

use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_faulty_disk::SeededRng;
use twin_storage::families::home_slot::HomeSlot;

use super::check_may_ask;
use super::model::{CELLS, Case, IDS, Model, Omission, SITES, Step, Violation, cell_id, cell_index};
use crate::registry::directory::{EnrolmentPolicy, SiteRow};
use crate::twin_hash;

const SEEDS: u64 = 2000;
const STEPS: usize = 300;

/// Two pairs of twin ids. The ids of the first pair are in different home slots, and those of the second pair share a
/// slot.
fn pairs_of_ids() -> [[TwinId; IDS]; 2] {
    let id = |number: u32| TwinId::new(&format!("t-{number}")).unwrap();
    let slot = |twin: &TwinId| HomeSlot::of_hash(twin_hash(twin));
    let neighbour = (1..100_000).map(id).find(|other| slot(other) == slot(&id(0))).unwrap();
    [[id(0), id(1)], [id(0), neighbour]]
}

fn random_step(model: &Model, rng: &mut SeededRng) -> Step {
    let mut below = |bound: usize| rng.below(bound as u64) as usize;
    // Most commands target the same twin id, so that they conflict.
    let (cell, site, id) = (below(CELLS), below(SITES), usize::from(below(4) == 0));
    // Favour later requests, so that they overtake earlier requests, some of which then stay pending for a long time.
    let request = below(model.requests.len()).max(below(model.requests.len()));
    let lag = [0, below(3), below(10), below(model.entries.len())][below(4)];
    match below(100) {
        0..18 => {
            let placed = model.registry().sites[site].as_ref().map(|row| cell_index(row.cell));
            Step::Create { cell: placed.filter(|_| below(8) > 0).unwrap_or(cell), site, id }
        }
        18..26 => Step::Delete { id },
        26..60 => Step::Deliver(request),
        60 => Step::TimeOut(request),
        61 => Step::Lose(request),
        62..65 => Step::NewLeader { cell, lag },
        65..69 => Step::CatchUp { cell, lag },
        69..74 => Step::MakeSite { site, cell },
        74..78 => Step::BeginMove { site, to: cell },
        78 => Step::CancelMove { site },
        79..81 => Step::BeginDeletion { site },
        _ => Step::Advance { site },
    }
}

/// Runs the model once per seed, stopping each run at its first violation.
fn runs(omission: Option<Omission>) -> impl Iterator<Item = (u64, Model)> {
    let pairs = pairs_of_ids();
    (0..SEEDS).map(move |seed| {
        let mut model = Model::new(pairs[seed as usize % 2].clone(), omission);
        let mut rng = SeededRng(seed);
        for _ in 0..STEPS {
            if model.violation.is_none() {
                model.take(random_step(&model, &mut rng));
            }
        }
        (seed, model)
    })
}

#[test]
fn an_id_has_one_twin_at_a_time_and_its_versions_rise() {
    let mut seeds_by_case = BTreeMap::<Case, u64>::new();
    for (seed, model) in runs(None) {
        assert_eq!(model.violation, None, "seed {seed}");
        for case in model.reached {
            *seeds_by_case.entry(case).or_default() += 1;
        }
    }
    for case in [
        Case::MadeAgainInOtherCell,
        Case::PassedOn,
        Case::HolderHasTwin,
        Case::HolderMoved,
        Case::VoidClaimInCopy,
        Case::VoidGrant,
        Case::GrantOutlivedLead,
        Case::GrantorLostLead,
        Case::ClaimOfEarlierSite,
        Case::MovedWithTwin,
    ] {
        assert!(seeds_by_case.get(&case).is_some_and(|seeds| *seeds >= 20), "{case:?} is rare: {seeds_by_case:?}");
    }
}

#[test]
fn model_detects_each_omitted_safeguard() {
    for (omission, expected) in [
        (Omission::Voiding, Violation::TwoTwins),
        (Omission::SlotsOfMove, Violation::VersionWentBack),
        (Omission::SlotsOfRelease, Violation::VersionWentBack),
        (Omission::FloorOfClaim, Violation::VersionWentBack),
        (Omission::HolderStays, Violation::TwoTwins),
        (Omission::AgeOfCopy, Violation::VersionWentBack),
        (Omission::SameLead, Violation::TwinWithoutSite),
    ] {
        assert!(runs(Some(omission)).any(|(_, model)| model.violation == Some(expected)), "{omission:?}");
    }
}

/// Asserts that the steps cause the `expected` violation when the safeguard `omission` is disabled, and no violation
/// when it is enabled.
fn assert_needs(omission: Omission, expected: Violation, steps: &[&[Step]]) {
    for (omission, expected) in [(Some(omission), Some(expected)), (None, None)] {
        let [ids, _] = pairs_of_ids();
        let mut model = Model::new(ids, omission);
        for step in steps.concat() {
            model.take(step);
        }
        assert_eq!(model.violation, expected, "omitted: {omission:?}");
    }
}

/// Delivers all messages of the oldest claim request.
const ANSWER: [Step; 5] = [Step::Deliver(0); 5];

#[test]
fn id_is_not_granted_to_another_site_while_its_holder_moves() {
    let steps: [&[Step]; 8] = [
        // The cell's replica of the registry never receives this claim.
        &[Step::Create { cell: 1, site: 1, id: 0 }],
        &ANSWER,
        &[Step::Delete { id: 0 }, Step::BeginMove { site: 1, to: 2 }],
        // The move seals the site, and copies the home slots.
        &[Step::Advance { site: 1 }; 2],
        &[Step::Create { cell: 0, site: 0, id: 0 }, Step::Deliver(0), Step::Deliver(0), Step::Deliver(0)],
        // The move is committed, and the new cell opens the site.
        &[Step::Advance { site: 1 }; 2],
        &[Step::Create { cell: 2, site: 1, id: 0 }],
        &ANSWER,
    ];
    assert_needs(Omission::HolderStays, Violation::TwoTwins, &steps);
}

#[test]
fn leader_with_a_stale_registry_creates_no_twin_under_an_earlier_sites_claim() {
    let steps: [&[Step]; 8] = [
        &[Step::Create { cell: 1, site: 1, id: 0 }],
        &ANSWER,
        &[Step::BeginDeletion { site: 1 }],
        &[Step::Advance { site: 1 }; 3],
        &[Step::Create { cell: 0, site: 0, id: 0 }],
        &ANSWER,
        &[Step::MakeSite { site: 1, cell: 2 }, Step::CatchUp { cell: 2, lag: 0 }, Step::Advance { site: 1 }],
        &[Step::NewLeader { cell: 2, lag: 3 }, Step::Create { cell: 2, site: 1, id: 0 }],
    ];
    assert_needs(Omission::AgeOfCopy, Violation::TwoTwins, &steps);
}

#[test]
fn claim_requested_under_an_earlier_leadership_creates_no_twin() {
    let steps: [&[Step]; 5] = [
        &[Step::Create { cell: 1, site: 1, id: 0 }],
        // The claim is granted, but the response is delayed.
        &[Step::Deliver(0); 3],
        &[Step::NewLeader { cell: 1, lag: 0 }, Step::BeginDeletion { site: 1 }],
        &[Step::Advance { site: 1 }; 3],
        &[Step::NewLeader { cell: 1, lag: 0 }, Step::Deliver(0)],
    ];
    assert_needs(Omission::SameLead, Violation::TwinWithoutSite, &steps);
}

#[test]
fn claim_request_for_another_cells_site_gets_a_retryable_refusal() {
    let site = SiteId::new("berlin").unwrap();
    let row = SiteRow { cell: cell_id(1), ..SiteRow::new(EnrolmentPolicy::Registered, 0) };
    assert_eq!(check_may_ask(cell_id(1), &site, Some(&row)), Ok(()));
    assert!(matches!(check_may_ask(cell_id(2), &site, Some(&row)), Err(Refusal::Unavailable { .. })));

    let not_found = Err(Refusal::SiteNotFound { site: site.clone() });
    assert_eq!(check_may_ask(cell_id(1), &site, Some(&SiteRow { deleting: true, ..row })), not_found);
    assert_eq!(check_may_ask(cell_id(1), &site, None), not_found);
}
