//! Sends the gateway's frames on the control stream, such as attaches, detaches, confirmations of desired changes,
//! method responses and feature requests. Also runs the core's timers.

use tokio::io::AsyncWrite;
use twin_transports::codec::{Frame, FrameError, FrameWriter};
use twin_transports::frames::device::{CallOutcome, CallResult};
use twin_transports::link::SendStream;

use crate::session::end::SessionEnd;
use crate::session::pending_responses::OutstandingRequests;
use crate::session::survey::SurveyState;
use crate::shared::GatewayShared;

/// Sends the pending frames, then waits for more frames or the next timer.
pub(crate) async fn control(
    shared: &GatewayShared,
    mut writer: FrameWriter<SendStream>,
    due: &OutstandingRequests,
    surveys: &SurveyState,
) -> SessionEnd {
    loop {
        let (mut frames, next, now) = shared.with(|core, now| {
            let next = core.tick(now);
            (core.take_control(now), next, now)
        });
        frames.extend(shared.lan.iter().flat_map(|lan| lan.take_outgoing()));
        frames.extend(shared.feature_requests.lock().take_unsent().into_iter().map(Frame::from));
        frames.extend(surveys.take_answer().map(Frame::from));

        if !frames.is_empty() {
            for frame in &frames {
                if let Err(error) = put(&mut writer, frame) {
                    return error.into();
                }
            }
            if let Err(error) = writer.flush().await {
                return error.into();
            }
            due.asked(frames.iter().filter(|frame| is_request(frame)).count() as u64);
            continue;
        }

        match next {
            // Check again after either the timeout or a notification.
            Some(time) => drop(tokio::time::timeout(time.saturating_sub(now), shared.control_wake.notified()).await),
            None => shared.control_wake.notified().await,
        }
    }
}

/// Buffers a frame. A method response that does not fit in a frame is replaced by an error for its caller, instead of
/// ending the session.
fn put<W: AsyncWrite + Unpin>(writer: &mut FrameWriter<W>, frame: &Frame) -> Result<(), FrameError> {
    let error = match writer.put(frame) {
        Err(error) if !matches!(error, FrameError::Io(_)) => error,
        put => return put,
    };
    let Frame::CallResult(CallResult { twin, call, .. }) = frame else { return Err(error) };
    tracing::error!(%twin, %error, "failed to send method response");
    let payload = format!("the gateway cannot send the response: {error}").as_str().into();
    let outcome = CallOutcome::Answered { status: 500, payload };
    writer.put(&CallResult { twin: twin.clone(), call: *call, outcome }.into())
}

/// Returns whether the frame counts as an outstanding request until the node responds.
fn is_request(frame: &Frame) -> bool {
    matches!(frame, Frame::Attach(_) | Frame::Detach(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use twin_core::ids::TwinId;
    use twin_core::numbers::CallNo;
    use twin_core::value::Value;
    use twin_transports::limits::{FRAME_BYTES_MAX, FRAME_DEPTH_MAX};

    #[test]
    fn unencodable_method_response_becomes_an_error_response() {
        let payload = (0..=FRAME_DEPTH_MAX).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
        let outcome = CallOutcome::Answered { status: 200, payload: payload.into() };
        let frame = CallResult { twin: TwinId::new("t").unwrap(), call: CallNo::new(1), outcome }.into();
        let mut writer = FrameWriter::new(tokio::io::sink(), FRAME_BYTES_MAX);
        put(&mut writer, &frame).unwrap();
        assert!(writer.pending_bytes() > 0);
    }
}
