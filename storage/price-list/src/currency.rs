//! Amounts of money, such as `2,49 €` or `-$3`.

/// ISO currency codes and local abbreviations. Minor units such as `ct` are omitted on purpose: `99 ct` is not the
/// price 99.
const CURRENCIES: &str = "EUR USD GBP CHF CAD AUD NZD JPY CNY HKD SGD INR KRW SEK NOK DKK ISK PLN CZK HUF RON BGN RSD TRY UAH RUB ILS AED SAR \
    ZAR BRL MXN Euro Fr SFr kr Kr zł Kč Ft lei лв грн руб TL Rs RM 円 元";

/// Returns true if `text` is a currency's sign, code or abbreviation.
pub(crate) fn is_currency(text: &str) -> bool {
    let is_sign = |c| matches!(c, '£' | '¥' | '฿' | '￥' | '\u{20a0}'..='\u{20c0}');
    // A country code may precede the dollar sign, as in `US$` and `R$`.
    let is_country = |letters: &str| letters.len() <= 2 && letters.bytes().all(|byte| byte.is_ascii_uppercase());
    text.strip_suffix(is_sign) == Some("")
        || text.strip_suffix('$').is_some_and(is_country)
        || !text.is_empty() && CURRENCIES.split(' ').any(|known| known == text.trim_end_matches('.'))
}

/// Splits an amount into its currency and the rest, which should be a number.
pub(crate) fn split_amount(text: &str) -> Option<(&str, String)> {
    let start = text.find(|c: char| c.is_ascii_digit())?;
    let end = text.rfind(|c: char| c.is_ascii_digit())? + 1;
    let is_around = |c: char| c.is_whitespace() || "+-−–—()".contains(c);
    let before = text[..start].trim_matches(is_around);
    let after = text[end..].trim_start_matches(['.', ',']).trim_matches(is_around);
    let currency = if before.is_empty() { after } else { before };
    let rest = |side: &str| side.replacen(currency, "", 1).replace(char::is_whitespace, "");
    is_currency(currency).then(|| (currency, rest(&text[..start]) + &text[start..end] + &rest(&text[end..])))
}

/// Whether a property's unit, such as `EUR` or `€/kg`, makes it an amount of money.
pub fn is_money_unit(unit: &str) -> bool {
    unit.split(['/', ' ']).any(is_currency)
}
