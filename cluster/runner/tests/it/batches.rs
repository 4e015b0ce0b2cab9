//! Several turns in one request.

use twin_runner::FailureKind;

use crate::{runner, turn_with};

#[tokio::test]
async fn each_turn_of_a_batch_has_its_own_result_and_a_slow_one_ends_the_batch() {
    let code = turn_with("console.log(input); if (input == 50) throw 1; while (input == 60); return input");
    let mut runner = runner();
    let inputs: Vec<String> = (0..100).map(|number| number.to_string()).collect();
    let turns: Vec<_> = inputs.iter().map(|input| (&code, input.as_bytes())).collect();
    let mut done = Vec::new();
    let mut ends = Vec::new();
    while done.len() < turns.len() {
        done.extend(runner.run_some(&turns[done.len()..]).await);
        ends.push(done.len());
    }
    assert!(ends.len() < turns.len() && ends.contains(&61), "{ends:?}");
    for (turn, input) in done.into_iter().zip(&inputs) {
        let expected = match input.as_str() {
            "50" => Err(FailureKind::Exception),
            "60" => Err(FailureKind::Deadline),
            input => Ok(input.into()),
        };
        assert_eq!((turn.output.map_err(|failure| failure.kind), turn.logs), (expected, vec![input.clone()]));
    }
}
