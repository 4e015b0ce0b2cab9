//! Tests that the store and device screens update live, from one event stream at a time.

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::browser::Browser;
use crate::process::Twind;

/// A script that disables the page's periodic polling, and records each event stream that the page opens.
const WATCH_STREAMS: &str = "
    const { fetch, setTimeout } = window;
    window.setTimeout = (then, ms) => ms < 5000 ? setTimeout(then, ms) : 0;
    window.streams = [];
    window.fetch = (address, options) => {
        if (address.includes('/events')) streams.push({ address, ...options });
        return fetch(address, options);
    }";

/// Waits until the open streams are exactly those at `addresses`. Returns, for each stream, whether it was resumed with
/// `Last-Event-ID`.
fn follows(browser: &Browser, addresses: &[&str]) -> Value {
    let script = "const open = streams.filter(stream => !stream.signal.aborted);
        return [open.map(stream => stream.address), open.map(stream => 'Last-Event-ID' in stream.headers)]";
    wait_for("these streams are open", || browser.run(script), |open| open[0] == json!(addresses))[1].take()
}

fn hide(browser: &Browser, is_hidden: bool) {
    browser.run(&format!(
        "Object.defineProperty(document, 'hidden', {{ value: {is_hidden}, configurable: true }});
        document.dispatchEvent(new Event('visibilitychange'))"
    ));
}

/// Checks that the screens of the store `kassel` and of its device `label-kassel` update live. The page must be signed
/// in, and must not be on either screen yet.
pub fn screens_follow_their_events(browser: &Browser, node: &Twind) {
    let set = |name: &str| {
        node.expect(200, "PATCH", "twins/label-kassel", Some(json!({ "desired": { name: 1 } })));
    };
    let device = "api/v1/twins/label-kassel/events";
    browser.run(WATCH_STREAMS);
    browser.run("location.hash = '#/store/kassel'");
    follows(browser, &["api/v1/events?site=kassel&reports=false"]);
    // The page reloads its data once its stream is open, and this reload may show the first change. The second change
    // can appear only through an event.
    for (name, shown) in [("first", "and 1 more"), ("second", "and 2 more")] {
        set(name);
        browser.shows(shown);
    }
    browser.follow("label-kassel");
    follows(browser, &[device]);
    for name in ["third", "fourth"] {
        set(name);
        browser.shows(&format!("desired/{name} from none to 1"));
    }

    // Retried, because on a busy machine the stream may stay closed for too long to be resumed.
    let show_again = || {
        browser.is_live();
        hide(browser, true);
        follows(browser, &[]);
        hide(browser, false);
        follows(browser, &[device])
    };
    wait_for("the stream is resumed", show_again, |resumed| *resumed == json!([true]));
    browser.sign_out();
    follows(browser, &[]);
}
