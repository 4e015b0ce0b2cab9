// Types of a behaviour's turn, for editors and `tsc`. In a script:
//
//   /// <reference path="twinmesh.d.ts" />
//   /** @type {Twinmesh.Turn} */
//   function turn(input) { ... }

declare namespace Twinmesh {
  /** A behaviour's entry point. `Turn<"message">` narrows the input for a behaviour that runs only on messages. */
  type Turn<C extends Cause = Cause> = (input: Extract<Input, { cause: C }>) => Output | null | void;

  type Cause = Input["cause"];

  /** A JSON object whose members the application defines. */
  type Members = Record<string, any>;

  /** The twin's committed values, and the cause of the turn. Only the members of that cause are present. */
  type Input =
    | Case<"reported", Change>
    | Case<"desired", Change>
    | Case<"tags", Change>
    | Case<"event", { event: DeviceEvent }>
    | Case<"reminder", { reminder: FiredReminder }>
    | Case<"message", { message: IncomingMessage }>
    | Case<"call", { call: Call }>
    | Case<"method", { method: MethodOutcome }>
    | Case<"undeliverable", { undeliverable: UndeliverableMessage }>;

  type Case<C, M> = Twin & { cause: C } & M & {
    [K in Exclude<keyof Change | "event" | "reminder" | "message" | "call" | "method" | "undeliverable", keyof M>]?: undefined;
  };

  interface Twin {
    id: string;
    site: string;
    /** The time of the turn, in RFC 3339 format. */
    now: string;
    /** The same time in the site's zone, such as "2027-07-01T12:00:00+02:00"; `null` if the site has no zone. */
    localTime: string | null;
    tags: Members;
    desired: Members;
    reported: Members;
    /** The `state` that an earlier turn returned; `null` at first. */
    state: any;
  }

  interface Change {
    /** The change as a merge patch; `null` if it was too large, or if several changes were merged. */
    change: Members | null;
    /** The number of changes that this turn stands for. */
    count: number;
    /** The age of a report when it reached the cluster, in milliseconds. */
    age: number;
  }

  interface DeviceEvent {
    name: string;
    payload: any;
    /** Whether the payload was too large, and has been replaced by `null`. */
    cut: boolean;
  }

  interface FiredReminder {
    name: string;
    payload: any;
    /** Periods that passed without a turn of their own. */
    missed: number;
  }

  interface IncomingMessage {
    id: string;
    name: string;
    payload: any;
    /** The sending twin; `null` if a back office sent the message. */
    from: string | null;
    /** The sending twin's site. */
    site: string | null;
  }

  interface Call {
    name: string;
    payload: any;
    /** `name` is that of the token or gateway, or the person's address. */
    caller: { kind: "token" | "person" | "gateway"; name: string };
  }

  /** The outcome of an `invoke`. */
  interface MethodOutcome {
    name: string;
    /** The device's status; `null` if it did not answer. */
    status: number | null;
    /** The device's payload; `null` if it was too large. */
    payload: any;
    /** Why the device did not answer. After "method-timed-out" and "outcome-unknown" it may have run the method. */
    error: string | null;
  }

  /** A message from this twin whose receiver does not exist, or does not accept it. */
  interface UndeliverableMessage {
    id: string;
    name: string;
    payload: any;
    to: string;
    site: string;
  }

  /** The effects of a turn, which are committed together. An unknown member fails the turn. */
  interface Output {
    /** Replaces the behaviour's state for this twin; `null` removes it. At most 16 KiB of JSON. */
    state?: any;
    /** A merge patch for the desired properties. */
    desired?: Members | null;
    /** Opens an alarm. The default severity is "warning". */
    alarm?: { name: string; severity?: "warning" | "major" | "critical"; details?: any } | null;
    /** Clears the alarm with this name. */
    clear?: string | null;
    /** Publishes an event. */
    event?: { name: string; payload?: any } | null;
    /** Sets a reminder. `in` and `every` are ISO 8601 durations, such as "PT15M". */
    remind?: { name: string; in?: string; every?: string; payload?: any } | null;
    /** Deletes the reminder with this name. */
    cancel?: string | null;
    /** At most 16 one-way messages. */
    send?: OutgoingMessage[] | null;
    /** Invokes a method of the twin's device, at most once. `timeout` is a duration, such as "1m". Needs `method` in `on`. */
    invoke?: { name: string; payload?: any; timeout?: string } | null;
    /** The answer to a call. At most 16 KiB of JSON. */
    reply?: any;
    /** Refuses a call. The output must have no other member. */
    error?: { code: string; message?: string } | null;
  }

  interface OutgoingMessage {
    /** The receiving twin. */
    to: string;
    /** The receiver's site, if it is not the sender's. */
    site?: string;
    name: string;
    payload?: any;
  }
}

interface Console {
  log(...values: any[]): void;
  info(...values: any[]): void;
  warn(...values: any[]): void;
  error(...values: any[]): void;
  debug(...values: any[]): void;
}
declare var console: Console;

declare class TextEncoder {
  encode(text?: string): Uint8Array;
  encodeInto(text: string, bytes: Uint8Array): { read: number; written: number };
}

declare class TextDecoder {
  constructor(label?: string, options?: { fatal?: boolean; ignoreBOM?: boolean });
  decode(bytes?: ArrayBuffer | ArrayBufferView): string;
}

declare function atob(base64: string): string;
declare function btoa(bytes: string): string;
