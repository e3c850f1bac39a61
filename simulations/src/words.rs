//! Formatting of counts, durations and shell commands.

use std::borrow::Cow;
use std::time::Duration;

/// Formats a count with its noun: `no faults`, `1 fault`, `2 faults`.
pub(crate) fn counted(count: u64, what: &str) -> String {
    match count {
        0 => format!("no {what}s"),
        1 => format!("1 {what}"),
        many => format!("{many} {what}s"),
    }
}

/// Formats a duration in milliseconds, with microsecond precision.
pub(crate) fn millis(time: Duration) -> String {
    format!("{:.3} ms", milliseconds(time))
}

/// Returns a duration in milliseconds, with microsecond precision.
pub(crate) fn milliseconds(time: Duration) -> f64 {
    time.as_micros() as f64 / 1e3
}

/// Formats a time given in microseconds as seconds with six decimals.
pub(crate) fn to_the_microsecond(at_us: i64) -> String {
    let sign = if at_us < 0 { "-" } else { "" };
    format!("{sign}{}.{:06}", at_us.unsigned_abs() / 1_000_000, at_us.unsigned_abs() % 1_000_000)
}

/// Joins the lines of a text with semicolons, without empty ones.
pub(crate) fn one_line(text: &str) -> Cow<'_, str> {
    if !text.contains(['\n', '\r']) {
        return Cow::Borrowed(text);
    }
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    Cow::Owned(lines.collect::<Vec<_>>().join("; "))
}

/// Quotes a word for a POSIX shell if necessary.
pub(crate) fn quoted(word: &str) -> Cow<'_, str> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=+@%".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return Cow::Borrowed(word);
    }
    Cow::Owned(format!("'{}'", word.replace('\'', r"'\''")))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn counts_use_singular_and_plural() {
        assert_eq!([0, 1, 2].map(|count| counted(count, "fault")), ["no faults", "1 fault", "2 faults"]);
    }

    #[test]
    fn durations_have_three_decimals() {
        assert_eq!(millis(Duration::from_millis(3_011)), "3011.000 ms");
        assert_eq!(millis(Duration::from_nanos(1_234_567)), "1.234 ms");
    }

    #[test]
    fn lines_are_joined_without_empty_ones() {
        assert_eq!(one_line("it is broken\r\n\n  help: fix it\n"), "it is broken; help: fix it");
        assert_eq!(one_line("all is well"), "all is well");
    }

    #[test]
    fn quoted_words_are_read_back_by_a_shell() {
        for word in ["region-lost", "a file.toml", "it's; rm -rf \"$HOME\" `x`\n*", "", "~/x", "Köln.toml"] {
            let script = format!("printf %s {}", quoted(word));
            let output = Command::new("sh").arg("-c").arg(script).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), word);
        }
        assert_eq!(quoted("scenarios/a-1.toml"), "scenarios/a-1.toml");
    }
}
