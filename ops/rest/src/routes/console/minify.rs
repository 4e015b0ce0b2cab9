//! Removes comments and white space from the console's script and style sheet. Names and structure stay as they are.

/// Minifies JavaScript. Recognises a regular expression literal only after `return`, a line break, or one of the
/// characters `(,=:[!&|?{;>`.
pub(super) fn script(source: &str) -> String {
    let mut kept = String::with_capacity(source.len());
    // For each open brace, whether it begins an expression in a template literal.
    let mut braces = Vec::new();
    let mut rest = source;
    loop {
        let (gap, code) = rest.split_at(gap_length(rest));
        let Some(first) = code.chars().next() else { return kept };
        if !gap.is_empty() {
            kept.extend(kept.chars().next_back().and_then(|last| separator(last, first, gap.contains('\n'))));
        }

        let is_template = first == '`' || first == '}' && braces.pop() == Some(true);
        let expects_operand = kept.ends_with(|last| "(,=:[!&|?{;>\n".contains(last)) || kept.ends_with("return");
        let length = match first {
            _ if is_template => literal_length(code, &["`", "${"]),
            '\'' | '"' => literal_length(code, &[&code[..1]]),
            '/' if expects_operand => literal_length(code, &["/"]),
            _ => first.len_utf8(),
        };
        kept.push_str(&code[..length]);
        if kept.ends_with('{') {
            braces.push(is_template);
        }
        rest = &code[length..];
    }
}

/// Returns the length in bytes of the white space and comments at the start of `text`.
fn gap_length(text: &str) -> usize {
    let mut rest = text.trim_start();
    while let Some((_, end)) = [("//", "\n"), ("/*", "*/")].into_iter().find(|(start, _)| rest.starts_with(start)) {
        rest = rest.split_once(end).map_or("", |(_, after)| after.trim_start());
    }
    text.len() - rest.len()
}

/// Returns the separator, if any, that must replace the white space between two characters. A line break is kept
/// wherever it could end a statement.
fn separator(last: char, next: char, has_line_break: bool) -> Option<char> {
    let is_word = |character: char| character.is_alphanumeric() || "_$".contains(character);
    if has_line_break && !";{,([".contains(last) && !".?:&|)]}".contains(next) {
        Some('\n')
    } else {
        (is_word(last) && is_word(next) || last == next && "+-/".contains(last)).then_some(' ')
    }
}

/// Returns the length in bytes of the string, regular expression or template literal part at the start of `code`,
/// including its terminator, which is one of `ends`.
fn literal_length(code: &str, ends: &[&str]) -> usize {
    let mut is_in_class = false;
    let mut characters = code.char_indices().skip(1);
    while let Some((at, character)) = characters.next() {
        match (character, ends.iter().find(|end| code[at..].starts_with(**end))) {
            ('\\', _) => drop(characters.next()),
            ('[' | ']', _) if code.starts_with('/') => is_in_class = character == '[',
            (_, Some(end)) if !is_in_class => return at + end.len(),
            _ => {}
        }
    }
    code.len()
}

/// Minifies CSS. Strings in the source must use double quotes, and must not contain `/*`.
pub(super) fn style(source: &str) -> String {
    let code: String = source.split("/*").map(|part| part.split_once("*/").map_or(part, |(_, after)| after)).collect();
    let tighten = |(position, part): (usize, &str)| {
        if position % 2 == 1 {
            return part.to_owned();
        }
        let gaps = [": ", "; ", ", ", "{ ", " {", " }"];
        gaps.into_iter().fold(part.to_owned(), |part, gap| part.replace(gap, gap.trim()))
    };
    let code = code.lines().map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>().join(" ");
    code.split('"').enumerate().map(tighten).collect::<Vec<_>>().join("\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_loses_only_comments_and_insignificant_white_space() {
        for (source, expected) in [
            ("/** a */\nconst a = f(/** b */ x, 'c // d'); // e\n", "const a=f(x,'c // d');"),
            ("a - -b / c / d + +e", "a- -b/c/d+ +e"),
            (r#"split(/[/' ] \/ "/, 'it\'s , ')"#, r#"split(/[/' ] \/ "/,'it\'s , ')"#),
            ("`a ${ f({ b: `c ${ d } e` }) } ' g` + h", "`a ${f({b:`c ${d} e`})} ' g`+h"),
            ("return\na\n  .b\nc", "return\na.b\nc"),
        ] {
            assert_eq!(script(source), expected);
        }
    }

    #[test]
    fn style_keeps_its_strings_and_the_spaces_of_selectors_and_sums() {
        let source = "/* \"a\" */\na :hover, b {\n  content: \", \"; top: calc(1px + 2px) }\n";
        assert_eq!(style(source), "a :hover,b{content:\", \";top:calc(1px + 2px)}");
    }
}
