//! Detects parts of a definition that users often get wrong.

use super::StoredDefinition;

impl StoredDefinition {
    /// Is this a rule with `during`?
    pub fn has_schedule(&self) -> bool {
        self.body.as_object().is_some_and(|members| members.contains_key("during"))
    }

    /// A warning for each condition that seems to order versions as text.
    pub fn text_order_warnings(&self) -> Vec<String> {
        self.conditions().filter_map(|(member, condition)| twin_query::text_order_warning(member, condition)).collect()
    }

    fn conditions(&self) -> impl Iterator<Item = (&str, &str)> {
        let condition = |member: &'static str| Some((member, self.body.as_object()?.get(member)?.as_str()?));
        ["where", "when", "until", "require"].into_iter().filter_map(condition)
    }
}
