//! Tests that the console does not automatically repeat a query that got no response, since it may have crashed the
//! node.

use super::browser::Browser;
use super::sign_in_by_link;
use crate::process::Twind;

#[test]
fn a_query_without_a_response_runs_again_only_after_a_reload() {
    let Some(browser) = Browser::start() else { return };
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    sign_in_by_link(&browser, &node, &node.token);
    browser.run(
        "const { fetch } = window;
        window.queries = 0;
        window.fetch = (address, options) => options.body?.includes('SELECT 7') ? Promise.reject(++window.queries) : fetch(address, options);",
    );
    for _ in 0..2 {
        browser.run("location.hash = '#/ask'");
        browser.shows("Query devices");
        browser.run("location.hash = '#/ask?q=SELECT 7'");
        browser.shows("may have stopped it");
    }
    assert_eq!(browser.run("return window.queries"), 1);
    browser.reload();
    browser.shows("Invalid query");
}
