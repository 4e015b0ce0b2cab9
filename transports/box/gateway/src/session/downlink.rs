//! Handles the frames that the node sends on the control stream.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use twin_core::rules::check_payload;
use twin_transports::codec::{Frame, FrameReader};
use twin_transports::frames::device::{Call, CallOutcome};
use twin_transports::link::RecvStream;

use crate::core::calls::CallStep;
use crate::lan::answer_node;
use crate::method::{MethodAnswer, MethodCall, MethodHandler};
use crate::session::end::SessionEnd;
use crate::session::pending_responses::OutstandingRequests;
use crate::session::survey::SurveyState;
use crate::shared::GatewayShared;

/// Dispatches each frame, and starts the handlers of method calls.
pub(crate) async fn downlink(
    shared: &Arc<GatewayShared>,
    mut reader: FrameReader<RecvStream>,
    due: &OutstandingRequests,
    surveys: &SurveyState,
) -> SessionEnd {
    loop {
        match reader.next().await {
            Ok(Some(Frame::Refused(refused))) => return refused.into(),
            Ok(Some(Frame::Notice(notice))) => {
                tracing::warn!(code = notice.code, message = notice.message, "received a notice from the node");
                shared.with(|core, _| core.notice = Some((notice.code, notice.message)));
            }
            Ok(Some(Frame::Uplink(uplink))) => {
                if let Some(lan) = &shared.lan {
                    lan.update_from_node(uplink, shared.clock.monotonic());
                }
            }
            Ok(Some(Frame::HolderAsked(asked))) => {
                if let Some(lan) = &shared.lan {
                    answer_node(shared, lan, asked);
                }
            }
            Ok(Some(Frame::Survey(survey))) => surveys.ask(survey),
            Ok(Some(Frame::FeatureResponse(response))) => shared.feature_requests.lock().answered(response),
            Ok(Some(Frame::Call(call))) => {
                shared.with(|core, now| core.bring_forward(&call.twin, now));
                if let CallStep::Run(call) = shared.with(|core, _| core.call(call)) {
                    run(shared, call);
                }
            }
            Ok(Some(frame)) => {
                if is_answer(&frame) {
                    due.answered();
                }
                shared.with(|core, now| match frame {
                    Frame::AttachResults(answer) => {
                        core.discard_outdated(answer.request, &answer.reading_ages);
                        core.attach_results(answer.request, answer.results, now);
                    }
                    Frame::AttachQuota(quota) => core.quota_granted(quota),
                    Frame::AttachWanted(wanted) => wanted.twins.iter().for_each(|twin| core.bring_forward(twin, now)),
                    Frame::DesiredMany(many) => many.items.into_iter().for_each(|desired| core.desired(desired, now)),
                    Frame::Roamed(roamed) => core.roamed(roamed.items, now),
                    // Detach results need no handling: the gateway has stopped serving the device regardless of the
                    // result.
                    Frame::DetachResults(_) => {}
                    other => tracing::warn!(kind = other.kind_name(), "ignoring unexpected frame from the node"),
                });
            }
            Ok(None) => return SessionEnd::Failed("the node closed the control stream".into()),
            Err(error) => return error.into(),
        }
    }
}

/// Returns whether the frame completes an outstanding attach or detach request.
fn is_answer(frame: &Frame) -> bool {
    matches!(frame, Frame::AttachResults(_) | Frame::DetachResults(_))
}

/// Runs a method call's handler in its own task, until it responds or the caller's timeout expires.
fn run(shared: &Arc<GatewayShared>, call: Call) {
    let Some(handler) = shared.methods.get(&call.method) else {
        shared.with(|core, _| core.answer_call(call.twin, call.call, CallOutcome::NoSuchMethod));
        return;
    };

    let Ok(permit) = Arc::clone(&shared.methods.running).try_acquire_owned() else {
        let outcome = answered(MethodAnswer::new(503, "too many method calls are running on the gateway"));
        shared.with(|core, _| core.answer_call(call.twin, call.call, outcome));
        return;
    };

    let shared = Arc::clone(shared);
    tokio::spawn(async move {
        let _permit = permit;
        let timeout = Duration::from_millis(call.timeout_ms);
        // The payload came from a decoded frame, so it is a valid value.
        let payload = call.payload.to_value().unwrap_or_default();
        let asked = MethodCall { twin: call.twin.clone(), method: call.method, payload };

        let answer = tokio::select! {
            answer = tokio::time::timeout(timeout, handle(&handler, asked)) => answer,
            () = shared.stop.cancelled() => return,
        };

        // After the timeout, the caller no longer waits for a response.
        if let Ok(answer) = answer {
            let outcome = answer.map_or(CallOutcome::NoSuchMethod, answered);
            shared.with(|core, _| core.answer_call(call.twin, call.call, outcome));
        }
    });
}

async fn handle(handler: &MethodHandler, call: MethodCall) -> Option<MethodAnswer> {
    let method = call.method.clone();
    // A panic in the handler or its future becomes a 500 response, and the gateway keeps running.
    let answer = AssertUnwindSafe(async { Some(handler(call)?.await) }).catch_unwind().await;
    answer
        .unwrap_or_else(|_| Some(MethodAnswer::new(500, format!("the handler for method {method} panicked").as_str())))
}

/// Converts a handler's response. A payload that the node would refuse becomes status 500 with the reason.
fn answered(answer: MethodAnswer) -> CallOutcome {
    let MethodAnswer { status, payload } = answer;
    match check_payload(&payload, "method response") {
        Ok(()) => CallOutcome::Answered { status: status.into(), payload: payload.into() },
        Err(refusal) => CallOutcome::Answered { status: 500, payload: refusal.to_string().as_str().into() },
    }
}
