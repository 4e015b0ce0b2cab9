//! Replaces `${NAME}` and `${NAME:-DEFAULT}` in the strings of a folder.

/// Expands the variables in `text`. `$${` stands for `${`. An empty variable counts as missing, because CI systems pass
/// an undefined secret as an empty string.
pub(super) fn expand(text: &str, variable: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut expanded = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        expanded.push_str(before);
        if before.ends_with('$') {
            expanded.push('{');
            rest = after;
            continue;
        }

        let (inner, after) =
            after.split_once('}').ok_or("${ has no closing }; write $${ for the characters themselves")?;
        let (name, default) =
            inner.split_once(":-").map_or((inner, None), |(name, default)| (name, Some(default.to_owned())));
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            return Err("a variable is written ${NAME} or ${NAME:-DEFAULT}".to_owned());
        }

        let value = variable(name).filter(|value| !value.is_empty()).or(default);
        expanded.push_str(&value.ok_or_else(|| {
            format!("the environment variable {name} is not set: export it, and run the command again")
        })?);
        rest = after;
    }

    Ok(expanded + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_replaced_once_and_a_missing_one_is_named() {
        let expand = |text| {
            expand(text, |name| {
                [("A", "${B}"), ("EMPTY", "")]
                    .iter()
                    .find(|(own, _)| *own == name)
                    .map(|(_, value)| (*value).to_owned())
            })
        };
        assert_eq!(expand("$1 ${A}, ${B:-x:y}, $${A}").as_deref(), Ok("$1 ${B}, x:y, ${A}"));
        assert!(expand("${EMPTY}").unwrap_err().contains("EMPTY is not set"));
        assert!(expand("${A").is_err() && expand("${A=1}").is_err());
    }
}
