//! Surveys: a node asks a gateway for its round-trip times to other nodes, so that the site's twins can be placed in
//! the nearest cell.
//!
//! A gateway of an earlier release skips the frame, and never answers.

use twin_core::record;

record! {
    /// Node to gateway, on control: measure the round trip to each of these nodes.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Survey {
        /// Number that the answer repeats.
        pub number: u64,
        /// Addresses at which gateways reach the nodes, as `host:port`.
        pub nodes: Vec<String>,
    }
}

record! {
    /// Gateway to node, on control: the answer to a [`Survey`].
    #[derive(Clone, Debug, PartialEq)]
    pub struct SurveyAnswer {
        /// Number of the survey.
        pub number: u64,
        /// Shortest round trip to each node in microseconds, in the survey's order; `None`: the node did not answer.
        pub round_trips_us: Vec<Option<u32>>,
    }
}
