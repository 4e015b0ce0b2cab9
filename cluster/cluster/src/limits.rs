//! Every bound of the cluster, with its reason.

use std::time::Duration;

use twin_core::limits::ALARM_RESERVE_PART;

/// Twins that are read from the disk in one go.
pub const LOAD_TWINS_MAX: usize = 128;
/// Activators, each of which has its share of the twins and one go under way: with more, goes would wait for one disk and few cores,
/// and each would be small.
pub const ACTIVATORS: usize = 4;
/// Most cells: earlier releases read no more rows.
pub const CELLS_MAX: usize = NODES_MAX;
/// Longest name of a cell.
pub const CELL_NAME_BYTES_MAX: usize = 64;
/// Longest name of a zone: four or five parts, such as `eu/de/berlin/hall-2`.
pub const ZONE_BYTES_MAX: usize = 128;
/// Interval between the controller's rounds, each of which asks every cell's leader and takes at most one step.
pub const CONTROLLER_INTERVAL: Duration = Duration::from_secs(1);
/// Time that a restarted node or a new leader is left alone. A rolling restart reaches its next node sooner.
pub const SETTLE_TIME: Duration = Duration::from_secs(60);
/// The same after a failure, so that a node which keeps failing gets no leaders.
pub const SETTLE_AFTER_FAILURE: Duration = Duration::from_secs(600);
/// Longest delay of a stop by its announcement: a round trip between continents.
pub const STOP_NOTICE_TIMEOUT: Duration = Duration::from_millis(300);
/// A replica's move is withdrawn after this time. Five million twins are copied in about ten minutes.
pub const REPLICA_MOVE_TIMEOUT: Duration = Duration::from_secs(3 * 3600);
/// A balanced cluster has a further cell for this many twins.
pub const CELL_TWINS: u64 = 5_000_000;
/// A balanced cluster has a further cell for this many gateways, so that a node can lead two cells after a failure.
pub const CELL_GATEWAYS: u64 = 5000;
/// Sites begin to move when a cell's twins differ from the mean by one part in this many.
pub const LEVELLING_BEGINS_PART: u64 = 4;
/// Sites stop moving within this part. The distance between the two keeps ordinary growth from moving any.
pub const LEVELLING_ENDS_PART: u64 = 10;
/// Age at which a site's twins are counted again.
pub const SITE_SIZE_LIFE: Duration = Duration::from_secs(300);
/// A report counts no further site after this many twins, which take a fraction of its timeout.
pub const SITE_SIZE_ROWS_MAX: u64 = 200_000;
/// Sites that a cell offers for a move in one report: twice those of a full cell.
pub const MOVABLE_SITES_MAX: usize = 1000;
/// Retry time of a caller whose cell is being recovered, and of a recovery that has failed: a small cell is copied in less.
pub const RETRY_RECOVERY_MS: u64 = 1000;
/// Sites that are named where a cell cannot be removed: enough to begin with.
pub const CELL_SITES_SHOWN_MAX: usize = 3;
/// Retry time of a caller that was told of a cell by an old copy of the registry: copies lag by less.
pub const RETRY_CELL_MS: u64 = 200;
/// Retry time of a caller whose site is between two cells: a small site is there for less.
pub const RETRY_MOVE_MS: u64 = 50;
/// A move that has kept its site closed for so long is reported with its likely cause, and with [`RETRY_SLOW_MOVE_MS`].
pub const MOVE_SLOW_AFTER: Duration = Duration::from_secs(5);
/// Retry time during such a move: about as long as an election and the move's next step take once the nodes are back.
pub const RETRY_SLOW_MOVE_MS: u64 = 2000;
/// A cell whose leader has been silent for so long counts as down. Two rounds of checks over its three voters, and longer than an election.
pub const CELL_DOWN_AFTER: Duration = Duration::from_secs(3);
/// Interval at which a request that waits for a cell checks whether the cell is down: short beside [`CELL_DOWN_AFTER`].
pub const CELL_DOWN_LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Longest usual gap between two answers of a leader to a replica. A cell's silence is counted from then on.
pub const LEADER_ANSWER_GAP_MAX: Duration = Duration::from_secs(2);
/// Longest time that a gateway's hello waits for its cell to elect a leader, which takes some 1.5 s.
pub const GATEWAY_ELECTION_WAIT: Duration = Duration::from_secs(2);
/// Interval at which such a hello looks who leads.
pub const GATEWAY_ELECTION_LOOK_INTERVAL: Duration = Duration::from_millis(25);
/// Longest reason for a site's place.
pub const REASON_BYTES_MAX: usize = 256;
/// Rows of a part of a site's copy, and of an entry that deletes them: some hundred twins. The site waits for one entry after the other, and so
/// gets larger ones than others do.
pub const MOVE_PART_ROWS: usize = 4096;
/// Bytes of a part, but for its last twin. With that it fits into an entry.
pub const MOVE_PART_BYTES: usize = 512 * 1024;
/// Rows that are looked at for a part, where most are of other sites: a fraction of a second.
pub const MOVE_PART_ROWS_SEEN_MAX: usize = 32_768;
/// Series blocks of a site that may change while all are copied: two for each of 50,000 series.
pub const MOVE_WATCHED_BLOCKS_MAX: usize = 100_000;
/// How long a cell copies parts before it says how far it is.
pub const MOVE_COPY_TURN: Duration = Duration::from_secs(1);
/// How old the number of sites in each cell may be by which a new site gets its cell: counting reads all of them.
pub const PLACING_COUNT_LIFE: Duration = Duration::from_secs(5);
/// A move that makes no progress for this long is cancelled, while it can be.
pub const MOVE_PATIENCE: Duration = Duration::from_secs(10);
/// Life of a hold on moves without a renewal, which limits the delay that a dead holder causes.
pub const SITE_HOLD_LIFE: Duration = Duration::from_secs(30);
/// How long the old cell keeps a site's rows for nodes of the new one that do not have them: some are away for days.
pub const MOVE_SPREAD_PATIENCE: Duration = Duration::from_secs(5);
/// Longest wait of a step of a move for its node's copy of the registry, which usually lags by a round trip.
pub const MOVE_CATCH_UP_PATIENCE: Duration = Duration::from_secs(2);
/// Pause before a step of a move is tried again.
pub const MOVE_RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Interval between checks of a grain that is to be evicted: a turn takes microseconds, a commit some milliseconds.
pub const GRAIN_LOOK_INTERVAL: Duration = Duration::from_millis(1);
/// Interval at which a node checks for cells that it is to replicate, and asks who leads the others.
pub const CELLS_LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a question to another node may take: a commit's deadline and the way there and back.
pub const QUESTION_TIMEOUT: Duration = Duration::from_secs(12);
/// How long the list of nodes waits for a cell's leader to say how the cell is. It has that in memory, and whoever asks may do so because a node is lost.
pub const CELL_HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a cell waits until its node's copy of the registry has a claim that was just granted. The cell's other claims wait too.
pub const GRANTED_CLAIM_WAIT_MAX: Duration = Duration::from_secs(2);
/// Interval at which a node checks whether its copy of the registry has caught up to the time when a device connected.
pub const REGISTRY_LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// Interval at which a node that forwards a device's connection checks whether the target still leads the device's cell. It only has to
/// close the connection if that node vanished silently; otherwise the connection ends by itself.
pub const DEVICE_LEADER_LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// Ids for which one question claims: an entry of a usual size.
pub const CLAIMS_AT_ONCE_MAX: usize = 256;
/// Commands of a further cell that wait for claims: each is a request, or a device that is attached for the first time.
pub const CLAIMS_WAITING_MAX: usize = 10_000;
/// Voters of a cluster with that many nodes or more. Three survive the loss of one; more would cost each write a longer wait.
pub const VOTERS_MAX: usize = 3;
/// Most nodes of a cluster: each has a copy of everything.
pub const NODES_MAX: usize = 16;
/// A node that answered no heartbeat for this long is away.
pub const AWAY_AFTER: Duration = Duration::from_secs(2);
/// A node that has said nothing for this long is said to be silent in the others' logs: each says something once a second.
pub const SILENT_AFTER: Duration = Duration::from_secs(3);
/// How long the others may take to say that they are there, to a node that has no leader to ask: longer than a dead link needs to be found out,
/// and a node that leads nobody to know that.
pub const PRESENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which unresponsive nodes are asked whether their cluster went on without this one.
pub const LINEAGE_ASK_INTERVAL: Duration = Duration::from_secs(5);
/// A voter that has been away for this long gives its vote to a spare node that has caught up: longer than the restart of a machine takes.
pub const VOTE_MOVES_AFTER: Duration = Duration::from_secs(300);
/// Interval at which the leader compares Raft's membership with the directory's nodes.
pub const KEEPER_INTERVAL: Duration = Duration::from_millis(500);
/// A copy that lacks at most so many entries has caught up: about a second's worth under full load.
pub const CAUGHT_UP_ENTRIES: u64 = 1000;
/// A voter that lacks anything older than this has not caught up, however little it is: ten looks of the leader, so that a pause of the
/// machine is none of the copy.
pub const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(5);
/// How long each step of handing over the lead may take. A usual one takes milliseconds; a node that stops has 30 s for all that it does.
pub const HANDOVER_STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest drain of a node that is not restarted: maintenance takes minutes, and a forgotten one must not cost a node for good.
pub const DRAIN_LIFE: Duration = Duration::from_secs(3600);
/// How soon a node that gave its lead away tells the next one again that it is drained.
pub const DRAIN_TELL_PAUSE: Duration = Duration::from_millis(20);
/// Interval at which a drained node checks whether others can lead.
pub const DRAIN_LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// A drained node that no leader answered for this long stands for election itself: twice what the others usually need for one.
pub const LEADERLESS_AFTER: Duration = Duration::from_secs(4);
/// Interval at which a node checks the state of its disk.
pub const DISK_LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// Interval at which a node reports its disk's condition to the others.
pub const CONDITION_INTERVAL: Duration = Duration::from_secs(1);
/// An active node whose disk has had no room for this long gives the lead away: another node then leads within two seconds, and some files
/// that were just deleted free their room only now.
pub const FULL_DISK_AFTER: Duration = Duration::from_secs(1);
/// A disk that was full within this time gets the lead after all others: it may be full again soon.
pub const ROOM_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// A round of the log that takes so long may never end: the disk hangs. The slowest disks that work take a tenth of that.
pub const ROUND_HANGS_AFTER: Duration = Duration::from_secs(10);
/// A leader that has committed nothing for this long, though it was asked to, gives the lead away: as long as a write waits for its outcome.
pub const STANDSTILL_AFTER: Duration = twin_consensus::limits::COMMIT_DEADLINE;
/// Pause between two proofs that a further cell commits. Each is a round among its voters, and an idle cell is to cost next to nothing.
pub const FURTHER_CELL_PROBE_PAUSE: Duration = Duration::from_secs(2);
/// Interval at which a node that leads and takes no writes says so in its log.
pub const STANDSTILL_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// A node gives the lead away for trouble of its own at most once in this time: where all are in trouble, gateways would only connect anew.
pub const LEAD_LEFT_INTERVAL: Duration = Duration::from_secs(10);
/// How long an election counts as recent: long enough to show a series, and short enough to show soon that a remedy worked.
pub const ELECTIONS_COUNTED_FOR: Duration = Duration::from_secs(5 * 60);
/// A disk is slow if the log's usual round takes so long on it: a hundred times what flash needs, and several times what a busy hard disk does.
pub const SLOW_ROUND_MIN: Duration = Duration::from_millis(50);
/// A disk is slow only if its round also takes this many times what another node's does. Nodes that share a machine or a storage are slow
/// together, and the lead stays.
pub const SLOWER_TIMES: u32 = 10;
/// Interval at which the duration of the log's rounds is sampled.
pub const ROUNDS_LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The usual round is that of this stretch: the lead leaves a disk that was slow for half of it, as gateways connect anew whenever it moves.
pub const ROUNDS_WINDOW: Duration = Duration::from_secs(30);
/// Nothing is usual before there were rounds at so many looks of the stretch.
pub const ROUNDS_LOOKS_MIN: usize = 15;
/// A disk that was slow is not quick before it has been so for this long: two slow ones do not pass the lead to and fro.
pub const QUICK_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// Longest wait for an answer to a node that asks for its place in the cluster, which grows with each that does not come.
pub const JOIN_ANSWER_TIMEOUT_MAX: Duration = Duration::from_secs(20);
/// How long an invitation of a node holds: an operator starts the node at once.
pub const INVITATION_LIFE: Duration = Duration::from_secs(3600);
/// Most invitations that have not ended.
pub const INVITATIONS_MAX: usize = 16;
/// Interval at which a node verifies that its copy has all that is committed, which costs a question to the active node and its round to a
/// quorum.
pub const COPY_LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// A standby that no leader answered for this long would have no request answered either. Two answers are 2 s apart at most, in which the
/// copy also catches up.
pub const LEADER_SILENT_MAX: Duration = Duration::from_secs(4);
/// Retry time of a caller when a budget is used up.
pub const RETRY_BUSY_MS: u64 = 50;
/// Attempts of a transaction to lock its grains, [`GRAIN_LOOK_INTERVAL`] apart: about a second, while a turn takes microseconds.
pub const TRANSACTION_TRIES_MAX: u32 = 500;
/// Times that a transaction loads its twins. They are evicted again only if their site is moving or the table of grains is full.
pub const TRANSACTION_LOADS_MAX: u32 = 3;
/// Shards of the grain table: one lock each. Far more than cores, so that two threads rarely meet.
pub const GRAIN_SHARDS: usize = 64;
/// Grains that are tried, from a random one on, to find one that can be evicted.
pub const EVICTION_CANDIDATES: usize = 16;
/// Most grains that are evicted for a twin that is loaded: it may be several times their size.
pub const EVICTIONS_PER_LOAD_MAX: usize = 4;
/// Where memory is short, one grain stays for this many packed twins, so that the busiest twins still take their turns in place.
pub const PACKED_TWINS_PER_GRAIN: usize = 128;
/// Packed twins that a trim evicts at once. No entry is applied meanwhile, which takes about a millisecond.
pub const PACKED_EVICTIONS_MAX: usize = 1024;
/// Interval at which each cell evicts its share of the grains that exceed the budget.
pub const GRAIN_TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// A trim frees one part in this many of the budget, which any cell may fill.
pub const GRAIN_MARGIN_PART: u64 = 64;
/// More grains than this are freed on another thread when a leadership ends: these take some ten milliseconds.
pub const GRAINS_FREED_INLINE_MAX: usize = 10_000;
/// Events that a slow observer may be behind before it misses some, which it learns.
pub const OBSERVER_BACKLOG_MAX: usize = 8192;
/// Events that are kept for observers that were cut off: a minute at a thousand a second.
pub const EVENT_RING_EVENTS_MAX: usize = 65_536;
/// Total bytes of the events kept for observers that were cut off; a usual one has 300 to 500 bytes. None are kept while nobody observes.
pub const EVENT_RING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Time for which events are kept after the last observer left. So long reports cost what they do under observation; browsers
/// come back after 3 s, twinctl sooner.
pub const RESUMABLE_FOR: Duration = Duration::from_secs(30);
/// Sites and twins whose reports observers want by name: twice the observers of a node. Past that all reports make events.
pub const WANTED_REPORTS_NAMED_MAX: usize = 4096;
/// Events between two looks for wishes for reports that have ended.
pub const WANTED_REPORTS_SWEEP_EVENTS: u64 = 1024;
/// Events of devices that are kept for observers who come back: a day of ten small ones a minute from each of 50 stores, and minutes
/// of a storm. Small beside the twins, as each node has a copy, and a node that joins is sent one.
pub const KEPT_EVENTS_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Alarms have a bound of their own, so that events push none out: one part in so many of that, some 20,000 of usual size.
pub const KEPT_ALARMS_PART: u64 = ALARM_RESERVE_PART;
/// When there are more, one part in so many is freed beyond what is too much, so that each deletion is of many.
pub const KEPT_EVENTS_FREED_PART: u64 = 64;
/// How much is kept is written down each time that so many bytes were added: a new leader reads no more than that to know it.
pub const KEPT_EVENTS_COUNTED_BYTES: u64 = 1024 * 1024;
/// Most events that one entry deletes: a quarter of what an entry may hold.
pub const KEPT_EVENTS_DELETED_MAX: usize = 8192;
/// Bytes of events that are read at a time to count or delete them.
pub const KEPT_EVENTS_READ_BYTES: usize = 1024 * 1024;
/// Kept events that an observer is sent are read in pages of about so many bytes: a chunk or two of its stream.
pub const REPLAY_PAGE_BYTES: usize = 64 * 1024;
/// Most kept events on a page that an observer is sent.
pub const REPLAY_PAGE_EVENTS: usize = 256;
/// Pages that are read at a time, for all observers: after a restart all of them come back at once, and gateways as well.
pub const REPLAYS_READ_MAX: usize = 2;
/// Things that a certificate of an AWS client stands for one by one. Such a row is read with each request.
pub const CERTIFICATE_THINGS_MAX: usize = 256;
/// Certificates of a site that go in one entry, with the site.
pub const CERTIFICATES_PER_ENTRY: usize = 1000;
/// Bytes of all sessions that are kept for AWS's clients: ten times those of as many clients as may be connected, with usual subscriptions.
pub const AWS_SESSIONS_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Watchers of single twins at a time, of which each client of AWS's shadows has one for each thing that it listens to. Some 200 bytes each.
pub const WATCHERS_MAX: usize = 100_000;
/// Most followers that may wait for single twins at a time. Each is a request, and a quarter of the connections stays free.
pub const FOLLOWERS_MAX: usize = 1024;
/// Most twins on a page of a listing.
pub const PAGE_TWINS_MAX: usize = 1000;
/// A page of the list of twins ends when its documents take so many bytes. A usual one takes 4 KB, but the largest over a megabyte.
pub const LIST_PAGE_BYTES: usize = 8 * 1024 * 1024;
/// Twins that such a page loads at a time, before it can count them.
pub const LIST_LOADED_TWINS: usize = 32;
/// Questions that go through all twins at a time. Each takes a core for as long as it lasts, and others wait.
pub const SCANS_MAX: usize = 2;
/// Retry time of a caller that got no permit to scan all twins.
pub const RETRY_SCAN_MS: u64 = 1000;
/// Pause before a driver that panicked is restarted, or pending jobs are read again: a fault that repeats must not take a core.
pub const DRIVER_RESTART_PAUSE: Duration = Duration::from_millis(twin_consensus::limits::RETRY_UNAVAILABLE_MS);
/// Interval at which a feature that waits for another node checks whether that node still leads the cell.
pub const FEATURE_LEADER_LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a question waits for its turn.
pub const QUESTION_WAIT: Duration = Duration::from_secs(10);
/// Twins whose rows a question reads at a time: some 100 KiB, and as many look-ups in memory under the lock that writers need, which take
/// tens of microseconds.
pub const QUESTION_PAGE_TWINS: usize = 256;
/// A page of sites ends with the site that brings its gateways to so many: some 3 MB as JSON.
pub const PAGE_GATEWAYS_MAX: usize = 4096;
/// A device that lacks a desired value for this long is late: radio labels that sleep have it within minutes.
pub const LATE_AFTER: Duration = Duration::from_secs(15 * 60);
/// Time for which an alarm that nobody ended is counted among those of its site: the next day somebody has seen it.
pub const ALARM_SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);
/// Counting all twins pauses so many times as long as it reads: it takes a tenth of a core at most.
pub const COUNT_PAUSE_TIMES: u32 = 9;
/// Invitations for boxes that are valid at once: one for each image in use.
pub const INVITATIONS_OF_BOXES_MAX: usize = 64;
/// Waiting boxes that are listed, with a valid invitation and again without: a whole chain's, in about 2 MB.
pub const WAITING_BOXES_MAX: usize = 4096;
/// Time for which a box stays listed after its last request: several of the agent's pauses.
pub const WAITING_BOX_KEPT: Duration = Duration::from_secs(60);
/// Bytes of the device ids that a replacement box is told of, so that they fit into one frame and the time of a handshake.
pub const INHERITED_IDS_BYTES_MAX: usize = 256 * 1024;
/// Time that a box has to answer one call of a tunnel: longer than it waits for its target.
pub const TUNNEL_CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Method calls of a node that wait for an answer.
pub const METHOD_CALLS_MAX: usize = 10_000;
/// Most sites of a cluster (10,000 are planned for).
pub const SITES_MAX: usize = 100_000;
/// Most gateways of a site.
pub const SITE_GATEWAYS_MAX: usize = 1000;
/// Idempotency keys that a site remembers, and a gateway: as many as a twin, for the same reason.
pub const SITE_KEYS_MAX: usize = 8;
/// The gateways of a site hear of a new neighbour after this time, of all that came meanwhile at once.
pub const NEIGHBOURS_TOLD_AFTER: Duration = Duration::from_millis(200);
/// See [`SITE_KEYS_MAX`].
pub const GATEWAY_KEYS_MAX: usize = 8;
/// Idempotency keys of tokens that a cluster remembers: about 100 bytes each, in a row that is written when a token is made.
pub const TOKEN_KEYS_MAX: usize = 64;
/// Most admin tokens of a cluster: people, programs and their successors.
pub const TOKENS_MAX: usize = 256;
/// Life of a sign-in to the console: a working day.
pub const CONSOLE_TOKEN_LIFE: Duration = Duration::from_secs(12 * 3600);
/// Consoles that one admin token may be signed in to: some people who share it, with some devices each. The oldest ends where there are more.
pub const CONSOLE_TOKENS_MAX: usize = 8;
/// Ids on a site's list: all that a chain has bought, where any may be put up in any store. Each change of a list counts them.
pub const SITE_DEVICES_MAX: usize = 1_000_000;
/// How long an entry of a change of a list waits for room in the budgets, once the change is begun: many checkpoints.
pub const SITE_DEVICES_PATIENCE: Duration = Duration::from_secs(60);
/// Most tokens that are limited to a site, beside [`TOKENS_MAX`]: one for each store of a large chain.
pub const SITE_TOKENS_MAX: usize = 10_000;
/// Ids that one entry adds to a site's list, or removes from it.
pub const SITE_DEVICES_PER_ENTRY: usize = twin_consensus::limits::ENTRY_ROWS_MAX;
/// Interval between checks of whether a gateway's old key has expired.
pub const KEY_END_INTERVAL: Duration = Duration::from_secs(1);
/// Retry time of a caller while a site's gate is closed: about a commit.
pub const RETRY_GATE_MS: u64 = 50;
/// Twins of a site that is deleted which are under way at a time: a chunk of a batch.
pub const REMOVAL_TWINS_AT_ONCE_MAX: usize = 64;
/// Twins that are counted to say what hangs on a site.
pub const SITE_HANGING_SHOWN_MAX: usize = 1000;
/// Wills of devices that are read at a time.
pub const WILLS_PAGE: usize = 256;

/// Interval at which the leader of a cell looks for sites to survey or to move. A cell moves one site a look at most: 500 take 17 minutes.
pub const NEARNESS_LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between the surveys of a site that has found its place. One costs its line 4 KB for each cell.
pub const SURVEY_INTERVAL: Duration = Duration::from_secs(180);
/// Longest wait for a gateway's answer to a survey, in which it may wait in vain for every node.
pub const SURVEY_TIMEOUT: Duration = Duration::from_secs(15);
/// Attempts, that far apart, at a site's first survey, which may be lost with its session. Gateways of earlier releases never answer.
pub const FIRST_SURVEY_ATTEMPTS: u32 = 4;
/// Looks of which the shortest round trip to another voter counts: a busy machine makes some longer.
pub const VOTER_LOOKS: usize = 15;
/// Surveys in a row that must find the same cell nearer before a new site goes there. Twice as many settle it in any case.
pub const NEW_SITE_SURVEYS: u32 = 3;
/// Margin by which another cell must be nearer to a new site, as a time and in percent. Less is noise.
pub const NEW_SITE_MARGIN: (Duration, u32) = (Duration::from_millis(5), 10);
/// Margin by which another cell must be nearer to any other site, as a time and in percent: a move stops its writes for a moment.
pub const NEARER_MARGIN: (Duration, u32) = (Duration::from_millis(10), 30);
/// Time for which every survey must find that margin. Longer than a lead stays away from its zone after a restart.
pub const NEARER_FOR: Duration = Duration::from_secs(15 * 60);
/// Redirects of a gateway without a session in between, and the time that they must span, before its cell's leader counts as unreachable for it.
/// Longer than a failover, or a lost handshake.
pub const UNREACHABLE_AFTER: (u32, Duration) = (3, Duration::from_secs(10));
/// Redirects are forgotten after this long without another: a gateway pauses for 30 s at most, and an attempt takes less than that.
pub const REDIRECT_LIFE: Duration = Duration::from_secs(90);
/// Time after a move in which a site does not move by itself.
pub const REST_AFTER_MOVE: Duration = Duration::from_secs(3600);
/// Deleted twins that a session remembers for its gateway: 32 KiB of ids at most. Beyond that, a box checks all of its twins.
pub const SESSION_DELETIONS_MAX: usize = 256;

/// Shared causes of offline devices, such as buses and brokers, that a site's counts keep apart.
pub const OFFLINE_CAUSES_MAX: usize = 8;
/// Most damaged twins that are counted for a site. Their ids are kept, since several checks may find the same twin.
pub const DAMAGED_TWINS_MAX: usize = 1000;
/// Most keys of deleted rows that a backup of several cells reads again at its end: those of about 150,000 twins, in 100 MB.
pub const BACKUP_CONTESTED_ROWS_MAX: usize = 1_000_000;

/// Longest check of whether a template admits a device. Other attaches of the same request wait for it, and the gateway retries.
pub(crate) const ADMISSION_TIMEOUT: Duration = Duration::from_secs(3);
/// A site's admitted twins are counted again after this time without an admission, when all earlier ones are committed.
pub(crate) const ADMISSION_COUNT_KEPT: Duration = Duration::from_secs(10);
/// Unknown devices that are listed for one site: more than a person accepts one by one.
pub(crate) const UNKNOWN_DEVICES_MAX: usize = 64;
/// An unknown device is listed this long after its last attempt. Gateways retry every five seconds.
pub(crate) const UNKNOWN_DEVICE_KEPT: Duration = Duration::from_secs(60);

/// Accepted boxes in one page of their list, which is read without a blocking thread.
pub(crate) const ACCEPTED_BOXES_PAGE: usize = 1_000;

/// Directly connected devices of one site that a count lists as lost: above the connections that a node takes by default.
pub(crate) const LOST_DEVICES_MAX: usize = 20_000;

/// Restores that reports can name: more than a cluster has while it keeps a reading.
pub const RESTORES_KEPT: usize = 64;

/// Longest delay of a background job whose wake-up was lost. Each scan reads the rows of all jobs of a kind.
pub const DRIVER_RESCAN_INTERVAL: Duration = Duration::from_secs(10);
