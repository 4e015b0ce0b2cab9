//! The screens of a store and of a device follow one stream of events.

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::browser::Browser;
use crate::process::Twind;

/// A script that keeps the page from asking after a while by itself, and notes each stream that it opens.
const WATCH_STREAMS: &str = "
    const { fetch, setTimeout } = window;
    window.setTimeout = (then, ms) => ms < 5000 ? setTimeout(then, ms) : 0;
    window.streams = [];
    window.fetch = (address, options) => {
        if (address.includes('/events')) streams.push({ address, ...options });
        return fetch(address, options);
    }";

/// Waits until just these streams are open, and says of each whether it resumed another.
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

/// Follows the store `kassel` and its device `label-kassel`, from a page that is signed in and shows neither.
pub fn screens_follow_their_events(browser: &Browser, node: &Twind) {
    let set = |name: &str| {
        assert_eq!(node.request("PATCH", "twins/label-kassel", Some(json!({ "desired": { name: 1 } }))).0, 200);
    };
    let device = "api/v1/twins/label-kassel/events";
    browser.run(WATCH_STREAMS);
    browser.run("location.hash = '#/store/kassel'");
    follows(browser, &["api/v1/events?site=kassel&reports=false"]);
    // The page asks once more when its stream is open, which may show the first change; the second one needs an event.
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

    // A stream that was closed for long begins anew, and a busy machine may take that long.
    let show_again = || {
        browser.is_live();
        hide(browser, true);
        follows(browser, &[]);
        hide(browser, false);
        follows(browser, &[device])
    };
    wait_for("the stream is resumed", show_again, |resumed| *resumed == json!([true]));
    browser.press("Sign out");
    follows(browser, &[]);
}
