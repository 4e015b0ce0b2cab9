//! Surveys: a node asks a gateway for its round-trip times to other nodes, so that the site's twins can be placed in
//! the nearest cell.

use twin_core::record;

record! {
    /// Node to gateway, on the control stream: a request to measure the round-trip time to each of these nodes.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Survey {
        /// Survey number, which the response echoes.
        pub number: u64,
        /// Addresses at which gateways reach the nodes, as `host:port`.
        pub nodes: Vec<String>,
    }
}

record! {
    /// Gateway to node, on the control stream: the response to a [`Survey`].
    #[derive(Clone, Debug, PartialEq)]
    pub struct SurveyAnswer {
        /// Number of the survey.
        pub number: u64,
        /// Minimum round-trip time to each node in microseconds, in the survey's order. `None` if the node did not
        /// respond.
        pub round_trips_us: Vec<Option<u32>>,
    }
}
