use super::*;
use crate::ranking::STEPS;
use crate::stored::tests::{created, without_files};

#[test]
fn eviction_takes_the_least_recently_used_and_spares_what_is_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let mut state = CacheState::default();
    let [named, open, pinned, used, unused] = [1, 2, 3, 4, 5].map(|byte| {
        let stored = created(dir.path(), &[byte]);
        let id = stored.id;
        state.insert(stored);
        id
    });
    state.name(&TwinId::new("t").unwrap(), BTreeSet::from([named]));
    let _reader = state.open(open);
    state.set_prefetch(Vec::new(), vec![pinned]);
    state.open(used);
    let (one, disk) = (charge(1), i128::MAX);

    let no_room = ContentError::NoRoom { needed_bytes: 3 * one, free_bytes: 2 * one };
    assert_eq!(state.make_room(3 * one, Urgency::Requested, 5 * one, disk), Err(no_room));
    assert_eq!(state.make_room(one, Urgency::Prefetch, 5 * one, disk), Ok(vec![unused]));
    // The disk is full, although the cache is far below its size limit.
    assert_eq!(state.make_room(one + 1, Urgency::Named, u64::MAX, 4), Ok(vec![used, pinned]));
    assert_eq!(state.order_to_save().unwrap(), [named, open]);
}

#[test]
fn misses_are_bounded_and_wait_behind_named_contents() {
    let mut state = CacheState::default();
    let now = Instant::now();
    let twin = TwinId::new("t").unwrap();
    let id = |number: usize| ContentId::new([number as u8; 32]);
    (0..REQUESTS_MAX).try_for_each(|number| state.request(id(number), now)).unwrap();
    assert!(state.request(id(99), now).is_err());
    state.name(&twin, BTreeSet::from([id(99)]));
    assert_eq!(state.next_admission(now).unwrap().claim, ContentClaim { content: id(99), twin: Some(twin.clone()) });

    state.fail(id(0), ContentError::NotNamed, now);
    assert_eq!(state.request(id(0), now), Err(ContentError::NotNamed));
    assert_eq!(state.request(id(0), now + RETRY_DENIED), Ok(()));
    state.name(&twin, BTreeSet::new());
    state.review(now + 2 * REQUEST_LASTS);
    assert!(state.next_admission(now + 2 * REQUEST_LASTS).is_none() && state.failures.is_empty());
}

/// Fills a cache with `contents` contents, and then replaces them all by referencing, admitting and completing as many
/// new contents. Returns the number of steps (contents ranked, visited or saved) that the replacement takes.
fn steps_to_replace(contents: usize) -> usize {
    let mut state = CacheState::default();
    let now = Instant::now();
    let id = |number: usize| ContentId::from_slice(&(number as u64).to_be_bytes().repeat(4)).unwrap();
    (0..contents).for_each(|number| state.insert(without_files(id(number))));
    let before = STEPS.get();
    for number in contents..2 * contents {
        state.name(&TwinId::new(&number.to_string()).unwrap(), BTreeSet::from([id(number)]));
    }
    let mut saved = 0;
    while let Some(wanted) = state.next_admission(now) {
        let evicted = state.make_room(charge(1), wanted.urgency, contents as u64 * charge(1), i128::MAX);
        assert_eq!(evicted.unwrap().len(), 1);
        state.insert(without_files(wanted.claim.content));
        saved += state.order_to_save().map_or(0, |order| order.len());
    }
    let mut completed = 0;
    while let Some(stored) = state.next_transfers(now).into_iter().find_map(|wanted| wanted.stored) {
        stored.have.send_replace(1);
        completed += 1;
    }
    assert_eq!((completed, state.missing_bytes), (contents, 0));
    STEPS.get() - before + saved
}

#[test]
fn ten_times_the_contents_take_ten_times_the_work() {
    let [few, many] = [100, 1000].map(steps_to_replace);
    assert!(many < 11 * few, "{few} and {many} steps");
}

#[test]
fn a_named_content_that_is_found_damaged_is_wanted_again() {
    let mut state = CacheState::default();
    let now = Instant::now();
    let id = ContentId::new([1; 32]);
    state.name(&TwinId::new("t").unwrap(), BTreeSet::from([id]));
    state.insert(without_files(id));
    let stored = state.open(id).unwrap();
    for (have_bytes, is_wanted) in [(1, false), (0, true)] {
        stored.have.send_replace(have_bytes);
        state.review(now);
        assert_eq!(state.has_transfers(), is_wanted);
    }
}
