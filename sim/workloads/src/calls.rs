//! A counter, implemented as a behaviour, that is called through every node and through a gateway. **The calls are
//! linearizable, each reply to `add` corresponds to exactly one effect, and a refused call has no effect.**
//!
//! While the count is odd, the counter refuses even-numbered `add` calls, so a refusal depends on when an attempt runs.
//! The counter's state lists the number of the call that caused each increment.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use parking_lot::Mutex;
use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};
use twin_gateway::{CallError, Gateway, Refusal, TwinId};

use crate::json::{items, number};
use crate::ledger::{check, retry, settle, tally};
use crate::office::is_transient;
use crate::testbed::Testbed;

const TWIN: &str = "called";
/// The maximum number of calls that may increment the counter, so that the call numbers fit in the behaviour's state.
/// All later calls only read.
const CALLS_MAX: u64 = 2500;
/// Maximum number of attempts of a REST call.
const ATTEMPTS_MAX: usize = 4;

const CODE: &str = "export const get = ({ state }) => ({ reply: state?.length ?? 0 });
export function add({ call, state }) {
  state ??= [];
  if (call.payload % 2 === 0 && state.length % 2 === 1) return { error: { code: 'odd', message: String(state.length) } };
  return { state: [...state, call.payload], reply: state.length + 1 };
}";

/// The outcome of a call, with the count that the call observed or produced.
enum Outcome {
    Reply(u64),
    Refused(u64),
    /// No attempt of the call took effect.
    NotRun,
    Unknown,
}

#[derive(Clone, Default)]
struct History {
    calls: u64,
    gateway_replies: u64,
    /// The highest count that any call has returned.
    completed: u64,
    /// Maps each count to the number of the call that received it as a reply.
    replies: BTreeMap<u64, u64>,
    refused: BTreeSet<u64>,
}

/// The history of the calls to the counter's twin.
#[derive(Default)]
pub struct CalledCounter(Mutex<History>);

/// A call that has begun.
struct Begun {
    name: &'static str,
    number: u64,
    /// The highest count that any call had returned when this call began.
    floor: u64,
}

impl CalledCounter {
    /// Creates the twin in a site, and starts the REST clients.
    pub fn start(testbed: &'static Testbed, site: &str, may_retry: bool) -> &'static Self {
        let counter: &'static Self = Box::leak(Box::default());
        let office = &testbed.office;
        office.put(&format!("twins/{TWIN}"), json!({ "site": site }));
        let selection = format!("deviceId = '{TWIN}'");
        office
            .put("behaviours/called", json!({"where": selection, "on": ["call"], "fromGateways": true, "code": CODE}));

        let read = move || {
            retry("calling the counter", || office.attempt("POST", &format!("twins/{TWIN}/calls/get"), json!({})))
        };
        read();

        for _ in 0..2 {
            testbed.repeat(600, move || {
                let call = counter.begin();
                counter.end(&call, call_through_rest(testbed, &call, if may_retry { ATTEMPTS_MAX } else { 1 }));
            });
        }

        testbed.after_faults(move || drop(read()));
        testbed.at_end(move || {
            // The gateway may still have a call in flight, so copy the history before reading the state.
            let history = counter.0.lock().clone();
            history.check_state(&office.get(&format!("twins/{TWIN}/behaviour")));
        });

        counter
    }

    /// Checks that a gateway's calls are answered once the faults have ended.
    pub fn expect_gateway(&'static self, testbed: &Testbed) {
        testbed.after_faults(move || {
            let before = self.0.lock().gateway_replies;
            settle("a gateway's calls are answered", || {
                ensure!(self.0.lock().gateway_replies > before, "no reply");
                Ok(())
            });
        });
    }

    /// Makes one call through a gateway of the twin's site.
    pub async fn call_through(&self, gateway: &Gateway) {
        let call = self.begin();
        let outcome = match gateway.call(&TwinId::new(TWIN).expect("the id is valid"), call.name, &call.number).await {
            Ok(reply) => Outcome::Reply(number(&json!(reply))),
            Err(CallError::Refused { message, .. }) => {
                Outcome::Refused(message.parse().expect("the message is the count"))
            }
            Err(CallError::OutcomeUnknown) => Outcome::Unknown,
            Err(error @ (CallError::Failed(_) | CallError::Node(Refusal::Invalid { .. }))) => {
                panic!("a call failed: {error}")
            }
            Err(_) => Outcome::NotRun,
        };
        self.0.lock().gateway_replies += u64::from(matches!(outcome, Outcome::Reply(_)));
        self.end(&call, outcome);
    }

    fn begin(&self) -> Begun {
        let mut history = self.0.lock();
        history.calls += 1;
        let name = if history.calls > CALLS_MAX || rand::random_bool(0.3) { "get" } else { "add" };
        Begun { name, number: history.calls, floor: history.completed }
    }

    fn end(&self, &Begun { name, number, floor }: &Begun, outcome: Outcome) {
        let mut history = self.0.lock();
        let is_effect = name == "add" && matches!(outcome, Outcome::Reply(_));
        if matches!(outcome, Outcome::Refused(_) | Outcome::NotRun) {
            history.refused.insert(number);
        }
        let (Outcome::Reply(count) | Outcome::Refused(count)) = outcome else { return };
        check("a call follows all earlier calls", count >= floor + u64::from(is_effect), || {
            format!("{name} {number}: {count} after {floor}")
        });
        if is_effect {
            let other = history.replies.insert(count, number);
            check("a reply is returned for one call", other.is_none(), || {
                format!("{count} for {number} and {other:?}")
            });
        }
        history.completed = history.completed.max(count);
        tally("calls answered", 1);
    }
}

impl History {
    fn check_state(&self, behaviour: &Value) {
        let effects: Vec<u64> = if behaviour["state"].is_null() {
            Vec::new()
        } else {
            items(&behaviour["state"]).iter().map(number).collect()
        };
        let distinct: BTreeSet<u64> = effects.iter().copied().collect();
        check("a call takes effect once", distinct.len() == effects.len(), || format!("{effects:?}"));
        check("a refused call has no effect", distinct.is_disjoint(&self.refused), || {
            format!("{:?}", &distinct & &self.refused)
        });
        for (count, call) in &self.replies {
            let effect = effects.get(*count as usize - 1);
            check("a reply stands for its call's effect", effect == Some(call), || {
                format!("{count} for {call}, but {effect:?}")
            });
        }
    }
}

/// Calls through random nodes, retrying with the same idempotency key, as the manual recommends.
fn call_through_rest(testbed: &Testbed, call: &Begun, attempts: usize) -> Outcome {
    let request = Request::new(Method::POST, ApiPath::new(&format!("twins/{TWIN}/calls/{}", call.name)));
    let request = request.json(json!({"payload": call.number})).header("idempotency-key", call.number.to_string());
    let mut is_in_doubt = false;
    for _ in 0..attempts {
        let error = match testbed.office.send(&request.clone().header("idempotency-retry", is_in_doubt.to_string())) {
            Ok(response) => {
                return Outcome::Reply(number(&response.json::<Value>().expect("a reply is JSON")["reply"]));
            }
            Err(error) => error,
        };
        if let Some(count) =
            error.problem().filter(|problem| problem.is("call-refused")).and_then(|problem| problem.detail.as_ref())
        {
            return Outcome::Refused(count.parse().expect("the message is the count"));
        }
        assert!(is_transient(&error), "a call was refused: {error:?}");
        is_in_doubt |= error.may_have_taken_effect();
        std::thread::sleep(std::time::Duration::from_millis(200));
    }
    if is_in_doubt { Outcome::Unknown } else { Outcome::NotRun }
}
