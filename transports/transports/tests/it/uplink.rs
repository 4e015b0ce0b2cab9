//! A simulation of the uplink's rules with many gateways and a node. After any faults, one gateway ends up holding the
//! uplink, and keeps it.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use twin_core::ids::GatewayName;
use twin_transports::frames::uplink::{Claim, HolderAnswer, Neighbour, Uplink};
use twin_transports::uplink::claiming::{
    HOLDER_AWAY_MAX, HolderStatus, OpenSessionInfo, UplinkKnowledge, WantedRoute, YOUNG_FOR,
};
use twin_transports::uplink::granting::{
    ClaimDecision, ContestedClaim, GrantReason, HolderChanges, rule, rule_by_answer,
};

const STEP: Duration = Duration::from_millis(50);
/// Duration of the phase with random faults.
const TROUBLE: Duration = Duration::from_secs(120);
/// Time to settle after the faults: longer than the longest pause between changes of holder.
const SETTLING: Duration = Duration::from_mins(20);
/// The final part of the settling time, during which the holder must not change.
const CALM: Duration = Duration::from_mins(5);
/// A neighbour counts as able to reach a gateway if it has polled that gateway within this time.
const ASKED_LATELY: Duration = Duration::from_secs(3);
/// Longest time for a gateway to notice that its link is dead, in seconds.
const NOTICED_WITHIN_S: u64 = 15;
/// Time after which the node stops waiting for an absent holder.
const LOST_AFTER: Duration = Duration::from_secs(60);

struct Gateway {
    name: GatewayName,
    /// The gateway is running.
    is_up: bool,
    /// The gateway has its own route to the node.
    has_way_out: bool,
    /// The gateway's LAN segment. It reaches only gateways in the same segment.
    lan: u8,
    /// Other gateways cannot reach this gateway, although it can reach them.
    is_deaf: bool,
    /// When each other gateway last polled this one.
    asked_at: BTreeMap<usize, Duration>,
    /// When the node last heard from the gateway.
    heard_at: Duration,
    /// How long the gateway takes to notice that its own link is dead.
    notices_after: Duration,
    session: Option<Session>,
    /// The amount by which the gateway's clock is ahead of the simulation's.
    ahead: Duration,
    begun_at: Duration,
    turned_at: Duration,
    /// The last time at which the gateway had its own link to the node.
    unlinked_at: Duration,
    uplink: Uplink,
    uplink_at: Duration,
    heard: HolderStatus,
    silent_since: Option<Duration>,
    not_carried_since: Option<Duration>,
    claimed: Option<(u32, Duration)>,
}

#[derive(Clone, Copy, PartialEq)]
enum Session {
    Own,
    Through(usize),
}

enum Message {
    Claimed(usize, Claim),
    Told(usize, Uplink),
}

struct Simulation {
    random: SmallRng,
    now: Duration,
    gateways: Vec<Gateway>,
    uplink: Uplink,
    leading_since: Duration,
    changes: HolderChanges,
    changed_at: Duration,
    holders: BTreeMap<u64, GatewayName>,
    under_way: Vec<(Duration, Message)>,
    /// Percentage of holders' answers that arrive too late.
    late_percent: u32,
}

impl Simulation {
    fn new(seed: u64, count: Option<usize>) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let gateway = |number: usize| Gateway {
            name: GatewayName::new(&format!("g{number}")).unwrap(),
            is_up: true,
            has_way_out: true,
            lan: 0,
            is_deaf: false,
            asked_at: BTreeMap::new(),
            heard_at: Duration::ZERO,
            notices_after: Duration::ZERO,
            session: None,
            ahead: Duration::ZERO,
            begun_at: Duration::ZERO,
            turned_at: Duration::ZERO,
            unlinked_at: Duration::ZERO,
            uplink: Uplink::default(),
            uplink_at: Duration::ZERO,
            heard: HolderStatus::Unasked,
            silent_since: None,
            not_carried_since: None,
            claimed: None,
        };
        let gateways = (0..count.unwrap_or_else(|| random.random_range(2..=10))).map(gateway).collect();
        Self {
            random,
            now: Duration::ZERO,
            gateways,
            uplink: Uplink { one: true, ..Uplink::default() },
            leading_since: Duration::ZERO,
            changes: HolderChanges::default(),
            changed_at: Duration::ZERO,
            holders: BTreeMap::new(),
            under_way: Vec::new(),
            late_percent: 20,
        }
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        let (from, to) = (&self.gateways[from], &self.gateways[to]);
        from.is_up && to.is_up && from.lan == to.lan && !to.is_deaf
    }

    fn others(&self, gateway: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.gateways.len()).filter(move |other| *other != gateway)
    }

    /// Counts the neighbours that can reach a gateway, as real gateways do: the gateway polls all others, and they poll
    /// it back.
    fn reached_by(&mut self, gateway: usize) -> u32 {
        let now = self.now;
        for other in self.others(gateway) {
            if self.reaches(gateway, other) {
                self.gateways[other].asked_at.insert(gateway, now);
                if self.reaches(other, gateway) {
                    self.gateways[gateway].asked_at.insert(other, now);
                }
            }
        }
        let asked = self.gateways[gateway].asked_at.values();
        asked.filter(|at| now.saturating_sub(**at) <= ASKED_LATELY).count() as u32
    }

    fn number(&self, name: &GatewayName) -> usize {
        self.gateways.iter().position(|gateway| gateway.name == *name).unwrap()
    }

    fn has_session(&self, gateway: usize) -> bool {
        let it = &self.gateways[gateway];
        match it.session {
            None => false,
            Some(Session::Own) => it.is_up && it.has_way_out,
            Some(Session::Through(other)) => {
                self.reaches(gateway, other)
                    && self.gateways[other].session == Some(Session::Own)
                    && self.has_session(other)
            }
        }
    }

    fn send(&mut self, message: Message) {
        let at = self.now + Duration::from_millis(self.random.random_range(1..250));
        self.under_way.push((at, message));
    }

    fn tell(&mut self, gateway: usize) {
        let neighbours = (0..self.gateways.len()).filter(|other| self.has_session(*other)).map(|other| {
            let name = self.gateways[other].name.clone();
            Neighbour { address: name.to_string(), name }
        });
        let is_young = |gateway: &Gateway| (self.now + gateway.ahead).saturating_sub(gateway.begun_at) < YOUNG_FOR;
        let all_young = (0..self.gateways.len()).all(|it| !self.has_session(it) || is_young(&self.gateways[it]));
        let uplink = Uplink { neighbours: neighbours.collect(), all_young, ..self.uplink.clone() };
        self.send(Message::Told(gateway, uplink));
    }

    fn tell_all(&mut self) {
        (0..self.gateways.len()).for_each(|gateway| self.tell(gateway));
    }

    fn start(&mut self, it: usize) {
        let (now, gateway) = (self.now, &mut self.gateways[it]);
        let started = now + gateway.ahead;
        (gateway.is_up, gateway.session) = (true, None);
        (gateway.begun_at, gateway.turned_at, gateway.unlinked_at) = (started, started, started);
        (gateway.uplink, gateway.heard, gateway.claimed) = (Uplink::default(), HolderStatus::Unasked, None);
        (gateway.silent_since, gateway.not_carried_since) = (None, None);
        gateway.asked_at.clear();
    }

    fn pin(&mut self, it: Option<usize>) {
        let pinned = it.map(|it| self.gateways[it].name.clone());
        if pinned.is_some() && pinned != self.uplink.pinned {
            self.changes.pinned();
        }
        self.uplink.pinned = pinned;
        self.tell_all();
    }

    /// Makes the holder release the uplink, as a real holder does before it shuts down.
    fn release(&mut self) {
        if self.uplink.holder.take().is_some() {
            (self.uplink.epoch, self.changed_at) = (self.uplink.epoch + 1, self.now);
            self.tell_all();
        }
    }

    fn trouble(&mut self) {
        let it = self.random.random_range(0..self.gateways.len());
        let (now, kind) = (self.now, self.random.random_range(0..11));
        let notices_after = Duration::from_secs(self.random.random_range(0..NOTICED_WITHIN_S));
        let gateway = &mut self.gateways[it];
        match kind {
            0 | 1 if gateway.is_up => (gateway.is_up, gateway.session) = (false, None),
            0 | 1 => self.start(it),
            2 | 3 => (gateway.has_way_out, gateway.notices_after) = (!gateway.has_way_out, notices_after),
            4 => gateway.lan = u8::from(gateway.lan == 0),
            5 => gateway.is_deaf = !gateway.is_deaf,
            // The gateway's clock jumps, as after a suspend.
            6 => gateway.ahead += Duration::from_secs(3600),
            // Another node becomes leader: it knows the committed state, but has no sessions.
            7 => {
                (self.leading_since, self.changes) = (now, HolderChanges::default());
                self.gateways.iter_mut().for_each(|gateway| gateway.session = None);
            }
            8 => self.pin(Some(it).filter(|it| it % 3 > 0)),
            9 => self.release(),
            _ if it == 0 => (0..self.gateways.len()).for_each(|it| self.start(it)),
            _ => self.under_way.clear(),
        }
    }

    fn judge(&mut self, from: usize, claim: Claim) {
        if self.gateways[from].session != Some(Session::Own) || !self.has_session(from) {
            return;
        }
        let name = self.gateways[from].name.clone();
        let is_pinned = self.uplink.pinned.as_ref() == Some(&name);
        let mut ruling = rule(&self.uplink, &name, &claim);
        if let (ClaimDecision::AskHolder, Some(holder)) = (ruling, self.uplink.holder.clone()) {
            let holder = self.number(&holder);
            let is_late = self.random.random_ratio(self.late_percent, 100);
            let has_session = self.has_session(holder);
            let has_link = has_session && self.gateways[holder].session == Some(Session::Own);
            let answer = has_link.then(|| HolderAnswer { epoch: claim.epoch, reached_by: self.reached_by(holder) });
            let gone_for = self.now.saturating_sub(self.gateways[holder].heard_at);
            let contest = ContestedClaim {
                answer: answer.filter(|_| !is_late),
                holder_is_lost: (has_session && !has_link) || gone_for >= LOST_AFTER,
                is_pinned,
                others: self.others(from).filter(|other| self.has_session(*other)).count(),
                leading_for: self.now.saturating_sub(self.leading_since),
            };
            ruling = rule_by_answer(&claim, contest);
        }
        if let ClaimDecision::Granted(why) = ruling
            && (why == GrantReason::Free || self.changes.may_change(is_pinned, self.now))
        {
            self.uplink.epoch += 1;
            self.uplink.holder = Some(name.clone());
            assert!(self.holders.insert(self.uplink.epoch, name).is_none(), "an epoch has one holder");
            if why != GrantReason::Free {
                self.changes.changed(is_pinned, self.now);
            }
            self.changed_at = self.now;
            self.tell_all();
        } else {
            self.tell(from);
        }
    }

    /// Lets one gateway act at the current time.
    fn act(&mut self, it: usize) {
        if !self.gateways[it].is_up {
            return;
        }
        let now = self.now + self.gateways[it].ahead;
        if self.gateways[it].session == Some(Session::Own) && self.has_session(it) {
            self.gateways[it].unlinked_at = now;
        }
        let had_session = self.gateways[it].session.is_some();
        if self.has_session(it) {
            self.gateways[it].heard_at = self.now;
        } else if had_session {
            // A gateway may take a while to notice that its own link is dead.
            let believes = self.gateways[it].session == Some(Session::Own)
                && self.now.saturating_sub(self.gateways[it].heard_at) < self.gateways[it].notices_after;
            if believes {
                return;
            }
            (self.gateways[it].session, self.gateways[it].turned_at) = (None, now);
        }
        // The holder can be polled only if its address is known.
        let holder = self.gateways[it].uplink.held_by();
        let holder = holder.map(|holder| self.number(&holder.name)).filter(|holder| *holder != it);
        if let Some(holder) = holder {
            if self.reaches(it, holder) {
                self.gateways[holder].asked_at.insert(it, self.now);
            }
            let heard = if !self.reaches(it, holder) {
                HolderStatus::Silent(now.saturating_sub(*self.gateways[it].silent_since.get_or_insert(now)))
            } else if self.gateways[holder].session == Some(Session::Own) {
                HolderStatus::Linked
            } else {
                let other = &self.gateways[holder];
                HolderStatus::Away((self.now + other.ahead).saturating_sub(other.unlinked_at))
            };
            let gateway = &mut self.gateways[it];
            gateway.heard = heard;
            if !matches!(heard, HolderStatus::Silent(_)) {
                gateway.silent_since = None;
            }
        }
        let gateway = &self.gateways[it];
        let known = UplinkKnowledge {
            me: &gateway.name,
            uplink: &gateway.uplink,
            known_for: now.saturating_sub(gateway.uplink_at),
            holder: gateway.heard,
            not_carried_for: gateway.not_carried_since.map(|at| now.saturating_sub(at)),
            session: gateway.session.map(|session| OpenSessionInfo {
                is_carried: session != Session::Own,
                open_for: now.saturating_sub(gateway.turned_at),
            }),
            up_for: now.saturating_sub(gateway.begun_at),
            claimed: gateway.claimed.map(|(times, at)| (times, now.saturating_sub(at))),
        };
        let (way, claims) = (known.way(), known.claims_in() == Some(Duration::ZERO));
        let epoch = gateway.uplink.epoch;
        let wanted = match way {
            WantedRoute::Through(holder) => Some(Session::Through(self.number(&holder.name))),
            WantedRoute::Own => Some(Session::Own),
            WantedRoute::Same
                if gateway.session.is_none() && now.saturating_sub(gateway.turned_at) >= HOLDER_AWAY_MAX =>
            {
                Some(Session::Own)
            }
            WantedRoute::Same => None,
        };
        if claims {
            let silent = matches!(self.gateways[it].heard, HolderStatus::Silent(_) | HolderStatus::Away(_));
            let claim = Claim { epoch, reached_by: self.reached_by(it), silent };
            let gateway = &mut self.gateways[it];
            gateway.claimed = Some((gateway.claimed.map_or(1, |(times, _)| times + 1), now));
            self.send(Message::Claimed(it, claim));
        }
        if let Some(wanted) = wanted
            && self.gateways[it].session != Some(wanted)
        {
            let before = self.gateways[it].session.replace(wanted);
            if self.has_session(it) {
                if wanted != Session::Own {
                    self.gateways[it].not_carried_since = None;
                }
            } else {
                if wanted != Session::Own && self.gateways[it].heard == HolderStatus::Linked {
                    self.gateways[it].not_carried_since.get_or_insert(now);
                }
                // A gateway without its own route to the node relays through any neighbour that has such a route.
                let others = self.others(it).map(Session::Through);
                let next = [Session::Own].into_iter().chain(others).find(|way| {
                    self.gateways[it].session = Some(*way);
                    self.has_session(it)
                });
                self.gateways[it].session = before.or(next);
                if before.is_some() || next.is_none() {
                    return;
                }
            }
            if before.is_none() {
                self.gateways[it].turned_at = now;
            }
            self.tell_all();
        }
    }

    fn step(&mut self) {
        self.now += STEP;
        let now = self.now;
        let due: Vec<(Duration, Message)> = self.under_way.extract_if(.., |(at, _)| *at <= now).collect();
        for (_, message) in due {
            match message {
                Message::Claimed(from, claim) => self.judge(from, claim),
                Message::Told(to, uplink) if self.has_session(to) => {
                    let gateway = &mut self.gateways[to];
                    if gateway.uplink.epoch != uplink.epoch {
                        (gateway.uplink_at, gateway.claimed) = (now + gateway.ahead, None);
                    }
                    if gateway.uplink.holder != uplink.holder {
                        gateway.not_carried_since = None;
                    }
                    let mut uplink = uplink;
                    uplink.complete(&gateway.uplink.neighbours);
                    gateway.uplink = uplink;
                }
                Message::Told(..) => {}
            }
        }
        (0..self.gateways.len()).for_each(|gateway| self.act(gateway));
    }
}

/// The state of the network after the faults have ended.
#[derive(Clone, Copy, PartialEq)]
enum End {
    /// All gateways reach each other. The first has no route of its own to the node.
    Whole,
    /// The LAN is partitioned in two.
    Halves,
    /// No gateway can reach the first gateway, although it can reach all others. The operator has pinned it to hold the
    /// uplink.
    DeafPin,
    /// The first gateway is alone on its LAN segment, and some of the holders' answers continue to arrive too late.
    Alone,
}

fn play(seed: u64, end: End) {
    // `End::Alone` needs at least three gateways: with two, the node cannot tell which gateway is cut off.
    let mut play = Simulation::new(seed, (end == End::Alone).then_some(3 + seed as usize % 6));
    while play.now < TROUBLE {
        if play.random.random_bool(0.02) {
            play.trouble();
        }
        play.step();
    }
    for it in 0..play.gateways.len() {
        if !play.gateways[it].is_up {
            play.start(it);
        }
        let gateway = &mut play.gateways[it];
        gateway.has_way_out = it != 0 || end != End::Whole;
        gateway.lan = u8::from((end == End::Halves && it % 3 == 1) || (end == End::Alone && it == 0));
        gateway.is_deaf = end == End::DeafPin && it == 0;
    }
    play.late_percent = if end == End::Alone { 20 } else { 0 };
    if end == End::DeafPin {
        play.pin(Some(0));
    }
    while play.now < TROUBLE + SETTLING {
        play.step();
    }
    let calm_for = play.now.saturating_sub(play.changed_at);
    assert!(calm_for >= CALM, "seed {seed}: the holder changed {calm_for:?} ago");
    let holder = play.number(play.uplink.holder.as_ref().unwrap());
    assert!(play.gateways[holder].session == Some(Session::Own), "seed {seed}: the holder has a link of its own");
    assert!(holder != 0 || !matches!(end, End::DeafPin | End::Alone), "seed {seed}: nobody reaches the holder");
    let pinned = play.uplink.pinned.clone().map(|pinned| play.number(&pinned));
    for it in play.others(holder) {
        // The pinned gateway stays on its own link until at least as many neighbours can reach it as can reach the
        // holder.
        let is_waiting = pinned == Some(it) && play.gateways[it].has_way_out;
        let wanted = if play.reaches(it, holder) && !is_waiting { Session::Through(holder) } else { Session::Own };
        assert!(play.gateways[it].session == Some(wanted), "seed {seed}: g{it} goes by the wrong way");
        assert!(!is_waiting || end != End::Whole, "seed {seed}: the pinned gateway holds the uplink where it can");
    }
}

fn play_seeds(seeds: std::ops::Range<u64>, end: End) {
    // Consecutive seeds, since `play` derives a store's size from the seed's remainder.
    let count = (seeds.end - seeds.start) as usize / twin_testkit::test_size(2, 1);
    seeds.take(count).for_each(|seed| play(seed, end));
}

#[test]
fn after_random_faults_the_uplink_settles_on_one_holder() {
    play_seeds(0..60, End::Whole);
}

#[test]
fn a_partitioned_lan_has_one_holder_and_the_other_half_connects_directly() {
    play_seeds(1000..1020, End::Halves);
}

#[test]
fn an_unreachable_gateway_does_not_keep_the_uplink_even_if_pinned() {
    play_seeds(2000..2030, End::DeafPin);
}

#[test]
fn an_isolated_gateway_does_not_win_the_uplink_when_the_holder_answers_late() {
    play_seeds(3000..3030, End::Alone);
}

#[test]
fn after_a_site_wide_power_cut_a_new_holder_is_chosen_quickly() {
    for seed in 4000..4020 {
        let mut play = Simulation::new(seed, Some(10));
        let until_held = |play: &mut Simulation| {
            let (from, epoch) = (play.now, play.uplink.epoch);
            while play.uplink.epoch == epoch {
                play.step();
            }
            play.now.saturating_sub(from)
        };
        until_held(&mut play);
        while play.now < TROUBLE {
            play.step();
        }
        let holder = play.number(play.uplink.holder.as_ref().unwrap());
        (0..10).for_each(|it| play.start(it));
        // The holder stays down. All other gateways have just started; if each still deferred to longer-running
        // gateways, the first claim would be delayed by ten `CLAIM_TURN` intervals.
        play.gateways[holder].is_up = false;
        let held_after = until_held(&mut play);
        assert!(held_after < Duration::from_secs(2), "seed {seed}: {held_after:?}");
    }
}
