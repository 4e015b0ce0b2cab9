//! ES modules, and code that real toolchains have built.

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use twin_runner::FailureKind;
use twin_visible_skip::skipped;

use crate::examples::{code_in, example};
use crate::{failure, output, runner, script};

fn named(cause: &str, name: &str, payload: Value) -> Value {
    json!({"cause": cause, cause: {"name": name, "payload": payload}, "desired": {"price": 2.5}, "state": {"stock": 5}})
}

#[tokio::test]
async fn a_message_or_call_runs_the_export_of_its_name_or_else_turn() {
    let mut runner = runner();
    let functions = "export const get = () => 'get'; const set = () => 'set'; export { set as 'set-price' };";
    let with_turn = script(&format!("{functions} export const turn = () => 'turn'"));
    assert!(runner.check(&with_turn).await.unwrap());
    assert!(!runner.check(&script("function turn() {}")).await.unwrap());
    for (cause, name, expected) in [
        ("call", "get", "get"),
        ("message", "set-price", "set"),
        ("message", "toString", "turn"),
        ("event", "get", "turn"),
    ] {
        assert_eq!(output(&mut runner, &with_turn, named(cause, name, Value::Null)).await, expected);
    }
    for name in ["typo", "turn"] {
        assert_eq!(
            output(&mut runner, &with_turn, named("call", name, Value::Null)).await["error"]["code"],
            "unknown-call"
        );
    }
    let only_turn = script("export const limit = 1; export const turn = () => 'turn'");
    assert_eq!(output(&mut runner, &only_turn, named("call", "any", Value::Null)).await, "turn");
    let without = script(functions);
    let failed =
        runner.run(&without, named("message", "typo", Value::Null).to_string().as_bytes()).await.output.unwrap_err();
    assert_eq!(failed.message, "the module exports no function for the message `typo`");
}

#[tokio::test]
async fn nothing_survives_a_turn_of_a_module() {
    let code = script(
        "let count = await 0; const seen = new Map();
         export async function turn(id) {
             const before = [count++, seen.size, [].mark];
             await seen.set(id, Array.prototype.mark = 'x'.repeat(1e5));
             return before;
         }",
    );
    let mut runner = runner();
    for id in 0..3 {
        assert_eq!(output(&mut runner, &code, json!(id)).await, json!([0, 0, null]));
    }
}

#[tokio::test]
async fn a_promise_that_is_left_pending_or_rejected_fails_the_turn() {
    let mut runner = runner();
    let module = |body: &str| script(&format!("export async function turn() {{\n{body}\n}}"));
    for (body, expected) in [
        ("await null; throw new Error('late')", "test.js:2: Error: late"),
        ("Promise.reject(new Error('lost')); return 1", "test.js:2: Error: lost"),
        ("await new Promise(() => {})", "test.js: Error: a promise was left pending"),
        ("new Promise(() => {}).then(() => 2); return 1", "test.js: Error: a promise was left pending"),
    ] {
        let failed = failure(&mut runner, &module(body)).await;
        assert!(failed.to_string().starts_with(expected), "{body}: {failed}");
    }
    let endless = failure(&mut runner, &module("for (;;) await null")).await;
    assert_matches!(endless.kind, FailureKind::Deadline | FailureKind::Memory, "{endless}");
    let handled = module("try { await Promise.reject(1) } catch { return await Promise.all([1, Promise.resolve(2)]) }");
    assert_eq!(output(&mut runner, &handled, json!({})).await, json!([1, 2]));
}

#[tokio::test]
async fn large_modules_are_unloaded_and_still_run() {
    let mut runner = runner();
    for number in [1, 2, 3, 1, 2, 3] {
        let code = script(&format!(
            "const table = new Uint8Array(10 << 20).fill({number}); export const turn = () => table[9]++"
        ));
        assert_eq!(output(&mut runner, &code, json!({})).await, number);
    }
}

/// Returns the `node_modules` directory with the packages that `.ci/typescript` lists, if configured.
fn node_modules() -> Option<PathBuf> {
    let folder = std::env::var_os("TWINMESH_TYPESCRIPT");
    if folder.is_none() {
        skipped("behaviours built by esbuild, tsc and asc: TWINMESH_TYPESCRIPT is not set");
    }
    Some(Path::new(&folder?).join("node_modules"))
}

fn build(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
async fn a_typescript_bundle_with_an_npm_library_runs_and_its_errors_name_the_source_line() {
    let Some(packages) = node_modules() else { return };
    let directory = tempfile::tempdir().unwrap();
    let source = "import * as z from 'zod';
        const Order = z.object({ count: z.number().int().positive() });
        interface Input { call: { payload: unknown }; desired: { price: number } }
        export function price({ call, desired }: Input) {
            const { count } = Order.parse(call.payload);
            return { reply: count * desired.price };
        }";
    std::fs::write(directory.path().join("price.ts"), source).unwrap();
    let mut runner = runner();
    for minify in ["--minify=false", "--minify"] {
        let flags = [
            "price.ts",
            "--bundle",
            "--format=esm",
            "--sourcemap=inline",
            "--sources-content=false",
            "--outfile=out.js",
            minify,
        ];
        build(
            Command::new(packages.join(".bin/esbuild")).args(flags).env("NODE_PATH", &packages).current_dir(&directory),
        );
        let code = code_in(&directory.path().join("out.js"));
        assert_eq!(output(&mut runner, &code, named("call", "price", json!({"count": 2}))).await, json!({"reply": 5}));
        let turn = runner.run(&code, br#"{"cause": "call", "call": {"name": "price", "payload": {"count": 1}}}"#).await;
        let failed = turn.output.unwrap_err().to_string();
        assert!(failed.starts_with("price.ts:6: TypeError"), "{failed}");
    }
}

#[tokio::test]
async fn the_typescript_example_runs_as_tsc_emits_it() {
    let Some(packages) = node_modules() else { return };
    let directory = tempfile::tempdir().unwrap();
    let flags =
        ["--strict", "--target", "es2022", "--lib", "es2022", "--module", "es2022", "--inlineSourceMap", "--outDir"];
    build(Command::new(packages.join(".bin/tsc")).args(flags).arg(directory.path()).arg(example("shelf.ts")));
    let code = code_in(&directory.path().join("shelf.js"));
    let reserved = output(&mut runner(), &code, named("call", "reserve", json!({"count": 2}))).await;
    assert_eq!(reserved, json!({"state": {"stock": 3}, "reply": {"price": 5, "left": 3}}));
}

#[tokio::test]
async fn assemblyscripts_default_build_runs_logs_and_aborts_with_its_message() {
    let Some(packages) = node_modules() else { return };
    let directory = tempfile::tempdir().unwrap();
    let source = "export function alloc(length: i32): usize { return heap.alloc(length); }
        export function turn(address: usize, length: i32): u64 {
          console.log('grüß');
          assert(length > 2, 'too short');
          const output = String.UTF8.encode(length.toString());
          return (<u64>changetype<usize>(output) << 32) | <u64>output.byteLength;
        }";
    std::fs::write(directory.path().join("count.ts"), source).unwrap();
    build(Command::new(packages.join(".bin/asc")).args(["count.ts", "-o", "count.wasm"]).current_dir(&directory));
    let code = code_in(&directory.path().join("count.wasm"));
    let mut runner = runner();
    let turn = runner.run(&code, b"[1,2]").await;
    assert_eq!((turn.output.unwrap(), turn.logs), (b"5".to_vec(), vec!["grüß".to_owned()]));
    assert_eq!(failure(&mut runner, &code).await.message, "abort: too short (count.ts:4)");
}
