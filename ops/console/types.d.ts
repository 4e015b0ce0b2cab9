// What the screens read of the REST's answers, and how a screen is made. For `tsc`, which CI runs; browsers never see this file.

export type Scope = 'read' | 'steer' | 'operate';
export type Token = { name: string; scope: Scope; site?: string; sites?: string; readSites?: string[]; steerSites?: string[]; person?: boolean; consoleOf?: string; expiresAt: string | null };

export type Alarm = { deviceId: string; name: string; severity: string; at: string; raisedAt: string; gateway: string; payload?: unknown };
export type TwinCounts = {
  total: number; unapplied: number; late: number; lateSince: string | null; lateDeviceId: string | null;
  rejected: number; rejectedDeviceId: string | null; alarms: number; latestAlarm: Alarm | null; mqtt?: number; mqttConnected?: number;
  offline?: number; sensorFaults?: number; unwatched?: Record<string, number>;
};
export type SiteProblem = { kind: string; count: number; since: string | null; deviceId: string | null; severity: string | null; message: string; remedy: string };
export type SiteSummary = {
  id: string; title?: string | null; gateways: number; connected: number; awaySince: string | null;
  backlogMessages: number; oldestMessageMs: number; twins: TwinCounts | null; problems: SiteProblem[]; gatewaysFound?: { name: string; title: string }[];
};
export type Summary = { at: string; countedAt: string | null; sites: SiteSummary[]; missingCells?: MissingCell[] };
export type MissingCell = { name: string; sites: number };

/** Something wrong with a store. `size` is the number of affected things; `href` lists the devices that `says` counts, and `device` is one of them. */
export type Trouble = { kind: string; status: string; since?: string | number | null; size: number; says: string; todo: string; href?: string; device?: string | null };

export type Gateway = {
  name: string; title?: string | null; connected: boolean; agent: string | null; lastSeen: string | null; link: string | null;
  status: { devices: number; backlogMessages: number; oldestMessageMs: number | null; roundTripMs: number | null } | null;
};
export type Uplink = {
  mode: 'each' | 'one'; proxy: string | null; proxyLacks: string | null; holder: string | null; since: string | null; why: string | null; connections: number;
};
export type Place = { cell: string; node: string | null; since: string | null; moving: string | null; reason: string | null; why?: string };
/** `ms` is the store's round trip to its cell's leader. */
export type Placement = Place & { id: string; title: string; ms?: number };
/** What a token may read of a store's cell. */
export type Surroundings = {
  cells?: Cell[]; roundTrips?: RoundTrip[];
  explanation?: { place: Place; rule: string; detail: string; measuredBy: string | null; cells: { name: string; totalMs: number | null }[] } | null;
};
export type Site = { id: string; uplink: Uplink; gateways: Gateway[]; place?: Place; tags?: Record<string, unknown>; timeZone?: string };

export type Progress = { state: string; version: number; reason?: string };
export type Section = Record<string, any>;
export type Availability = { state: string | null; since: string; reason?: string; cause?: string; unknown?: Record<string, string> };
export type Twin = {
  deviceId: string; site: string; version: number; connectionState: string; lastActivityTime: string | null; availability?: Availability; tags: Section;
  properties: { desired: Section; reported: Section }; convergence: Record<string, Progress>;
};

/** The devices of a list: those for which `condition` and `keep` hold. With `site`, the condition selects just that store. */
export type Selection = { isPartial?: boolean; condition: string; site?: string; keep?: (twin: Twin) => boolean };
/** A page of a device list, with when it was read and how many requests that took. */
export type TwinPage = { twins: Twin[]; next: string | null; readAt?: number; requests?: number };

export type HistoryDiff = { version: number; patch: Section; before: Section; shortened?: boolean; omitted?: string[] };
export type HistoryEntry = {
  version: number; at: string; tags?: HistoryDiff; desired?: HistoryDiff;
  by: { person?: string; token?: string; parent?: string; policy?: string; change?: string; rule?: string; behaviour?: string; template?: string; gateway?: string; client?: string; certificate?: string };
};

export type Stamp = { at: string; by: string | null };
export type AlarmOccurrence = {
  site: string; deviceId: string | null; name: string; source: string; number: number; severity: string; openedAt: string; details: unknown;
  limits?: Record<string, number>; approximate?: boolean; acknowledged: Stamp | null; cleared: Stamp | null; ending?: string; notes?: Note[];
};
export type Note = Stamp & { text: string };
export type Mute = { deviceId: string | null; from: string; until: string; by: string; reason: string };
type ReportAlarm = Pick<AlarmOccurrence, 'name' | 'source' | 'severity' | 'openedAt' | 'acknowledged' | 'cleared' | 'ending'> & { notes: Note[] };
export type ReportDevice = {
  deviceId: string; title: string | null; leftAt: string | null; swaps: { deviceId: string; at: string }[]; days: ([number, number] | null)[];
  gaps: { from: string; until: string; cause: string }[]; alarms: ReportAlarm[]; dropped: number;
  limits?: { from: string; until: string; min: number | null; max: number | null }[];
  description?: PropertyDescription; outsideMinutes?: number[]; installedAt?: string | null; approximate?: string[]; formerTitles?: { title: string; until: string }[];
};
export type Report = {
  site: string; step?: string; title: string; series: string; timeZone: string; until: string; days: string[]; devices: ReportDevice[]; alarms: ReportAlarm[]; dropped: number; mutes: Mute[];
  restores?: { from: string; until: string }[];
  closures?: { state: string; from: string; until: string; off: string | null; by: string }[];
  adjustments?: Report['removals'];
  removals?: { deviceId: string; at: string; by: string; text: string }[];
};
/** The most severe first. */
export type OpenAlarms = { items: AlarmOccurrence[]; isComplete: boolean };
export type Series = { name: string; path: string; step: string; keep?: string; points: [string, number, number][]; approximate?: string[] };
export type TwinBehaviour = { behaviour: string | null; state: unknown; turns: number; lastError: string | null; lastErrorAt: string | null };
export type Reminder = { name: string; dueAt: string; every: string | null };
export type Device = {
  twin: Twin; alarms: Alarm[]; history: HistoryEntry[]; openAlarms: AlarmOccurrence[]; series: Series[]; reminders: Reminder[];
  behaviour: TwinBehaviour; mutes: Mute[]; description: TwinDescription; clearedAlarms: AlarmOccurrence[];
};
export type PropertyDescription = { title?: string; unit?: string; decimals?: number; min?: number; max?: number; minTag?: string; maxTag?: string; limitRange?: [number, number]; labels?: Record<string, string>; list?: boolean; absolute?: boolean; binding?: boolean; maxAge?: string; shownUnit?: string };
export type TwinDescription = { properties: Record<string, PropertyDescription>; alarmConditions: Record<string, string> };
/** A template with a title, and the condition for its devices in a store. */
export type DeviceKind = { name: string; title: string; condition: string; properties: Record<string, PropertyDescription> };
export type Lapses = { items: { deviceId: string; kind: string; name: string; cause: string | null; reason: string }[]; isComplete: boolean };
/** `twins` are those of `kind`, or else of all kinds. */
export type Store = {
  site: Site; summary: SiteSummary; now: number; twins: TwinPage; kinds: DeviceKind[]; kind?: DeviceKind; series: Map<string, Series[]>; lapses: Lapses;
  alarms: OpenAlarms; worstAlarm: AlarmDescription | null; mutes: Mute[]; unknown: UnknownDevice[]; surroundings: SlowPart<Surroundings>;
  boxes: import('./boxes.js').Box[]; edits: import('./overruled-edits.js').Edit[] | null; transfers: import('./transfers.js').Transfers | null;
};
/** `worst` has each store's worst reading, and `series` those of `shown`. */
export type Overview = Summary & {
  alarms: AlarmOccurrence[]; hasAllAlarms: boolean; boxes: WaitingBox[]; nodes: SlowPart<ClusterNode[] | undefined>; placements: SlowPart<Map<string, Placement>>;
  readings: SlowPart<{ title: string; worst: Reading[]; shown: Reading[]; series: (Series | undefined)[]; isPartial: boolean }>;
};
export type Conventions = { timeZone: string | null; locale: string | null; temperatureUnit: string | null };
export type TemplateTexts = { name: string; title: string | null; id: string | null; condition: string | null; candidates: string | null; properties: Record<string, PropertyDescription> };
type AlarmTexts = { title: string | null; instruction: string | null; actions: string[]; property: string | null };
export type Vocabulary = { templates: TemplateTexts[]; alarms: Record<string, AlarmTexts>; series: Record<string, string>; sites: Record<string, Conventions> };
export type AlarmContact = { role: string | null; you: boolean; at: string };
export type AlarmDescription = {
  alarm: AlarmOccurrence; words: AlarmTexts; siteTitle: string; conventions: Conventions; deviceTitle: string | null; unwatchedDevices: string[]; properties: Record<string, PropertyDescription>;
  value: unknown; heardAt: string | null; series: Series | null; needsAcknowledgement: boolean; mayRespond: boolean; told: AlarmContact[]; next: AlarmContact | null;
};
/** A device's value of a property with a limit. `value` is set only if it is current; `margin` is its distance to the nearer `limit`. */
export type Reading = {
  deviceId: string; site: string; title: string; description: PropertyDescription; value?: number; limit?: number; margin: number;
  isCurrent: boolean; heardAt?: string; ageText: string | false; alarm?: AlarmOccurrence;
};
/** `site` is '' across stores. `alarm` is the most urgent one. */
export type Now = {
  site: string; sites: SiteSummary[]; at: number; properties: Map<string, string>; property: string; readings: Reading[]; alarm?: AlarmOccurrence; mutes: Mute[];
  series: Map<string, Series | undefined>; seriesAt: number; tookMs: number; isPartial: boolean; hasAllAlarms: boolean;
};
export type UnknownDevice = { deviceId: string; gateway: string; reason: string };
export type WaitingBox = { serial: string; key: string; reason: string; peer: string; site: string | null; name: string | null };
/** A rule, filter, series or sink. The members that it was put with are beside these. */
export type Definition = {
  name: string; revision: number; endpoint?: string; paused?: string; warnings?: string[]; previous?: unknown;
  cells: Record<string, { revision: number; sitesToSweep: number; queue?: { items: number; error: string | null; drops?: SinkDrops | null }; undelivered?: { steps: number; oldest: string; oldestSeconds: number } } | null>;
};

export type Settings = { lists: Record<string, Definition[]>; owned: SlowPart<Map<string, boolean>> };

export type SinkDrops = { total: number; lastAt: string; reason: string | null };

export type ClusterNode = {
  name: string; state: string; startedAt: string | null; needed: boolean | null; draining: boolean | null; lagEntries: number | null;
  zone: string | null; leaving?: boolean; gateways: { connected: number } | null; disk: 'ok' | 'full' | 'hangs' | null;
};
export type RoundTrip = { from: string; to: string; ms: number };
export type Balance = { enabled: boolean; activity: string | null; lacking?: Record<string, string[]> };
export type Cell = { name: string; leader: string | null; nodes: string[]; sites: number; replicas?: Record<string, string>; away?: string[]; leaderlessSeconds?: number; criticalZone?: string };
/** With `error`, there is no active node, and only the nodes are known. */
export type Cluster = {
  nodes: ClusterNode[]; cells: Cell[]; trips: RoundTrip[]; balance?: Balance | null; backup?: string | null; error?: string;
  placements: SlowPart<Map<string, Placement>>; summary: SlowPart<Summary>;
};

export type ChangeCounts = {
  waiting: number; pending: number; delivered: number; applied: number; rejected: number; superseded: number; gone: number; away: number;
  failed?: number; unknown?: number;
};
export type ChangeSample = { at: string; wave: number; done: number; open: number; failed: number };
export type Change = {
  id: string; state: string; why?: string; by: string; where?: string; reverts?: string; desired?: Section; tags?: Section; madeAt: string; startAt?: string;
  begunAt: string | null; endedAt: string | null; wave: number; waves: unknown[]; twins: number; counts: ChangeCounts;
  method?: { name: string; payload?: unknown; timeoutSeconds: number };
  prefetch?: string; prefetching?: boolean; prefetched?: { site: string; complete: number; gateways: number }[];
  soak?: string; soaking?: boolean; approve?: boolean; awaitingApproval?: boolean;
  appliedIf?: string; failedIf?: string; withoutPrevious?: number;
  timeline?: ChangeSample[]; nextWave?: { wave: number; twins: number; sites: number };
  sites?: { site: string; wave: number; twins: number; counts: ChangeCounts }[];
  late?: { deviceId: string; site: string; gateway: string | null; state: string; reason?: string }[];
};

type PreviewedTwin = { deviceId: string } & Record<'tags' | 'desired', { before: Section; patch: Section } | null>;
export type ChangePreview = {
  twins: number; sites: number; waves: { twins: number; sites: number }[]; unchanged: number; refused: number; refusals: { deviceId: string; reason: string }[];
  examples: PreviewedTwin[]; largest: PreviewedTwin[]; suggestion: { where: string; twins: number } | null; pause?: string; warnings?: string[];
};
type ListProblem = { line: number | null; column: string | null; detail: string; options: { name: string; value: string }[] };
export type ListReport = {
  namesContent?: boolean;
  problems: ListProblem[]; refused: number; faults: ListProblem[]; columns: { header: string; role: string; property: string | null; type: string | null; typeFrom: string | null }[];
};

/** An element, a text, or nothing; in lists of any depth. */
export type Child = Node | string | number | null | undefined | false | Child[];

/** An event of a stream. After a `reset` anything may have changed. */
export type StreamEvent = { kind: string; deviceId?: string };

/** What a screen is drawn from, until another address is opened. */
export type Visit<Data> = {
  id: string;
  query: URLSearchParams;
  data: Data;
  /** Asks the node anew and draws. */
  again: () => void;
  /** Draws without asking. */
  redraw: () => void;
};
/** Has neither member until its first response. */
export type SlowPart<T> = { value?: T; error?: string };
export type Screen<Data> = {
  /** Is the screen drawn in the person's language? Otherwise it is English, so that no page mixes languages. */
  isTranslated?: (visit: Visit<any>) => boolean;
  /** Milliseconds from this answer to the next question. */
  every: (data: Data | undefined) => number;
  /** `heard`: the kinds of the events because of which it is asked; null: anything may have changed. */
  load: (visit: Visit<Data>, heard: Set<string> | null) => Promise<Data>;
  /** The path of the stream that tells when to ask sooner; null: there is nothing to follow. */
  stream?: (visit: Visit<Data>) => string | null;
  /** Does this event change what is shown? Without it, each one does. */
  concerns?: (event: StreamEvent, data: Data) => boolean;
  /** The first heading names the page. */
  draw: (visit: Visit<Data>) => Child[];
};
