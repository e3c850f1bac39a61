//! Prompt templates: text with `{{name}}` placeholders.

use std::ops::Range;

/// A text in which variables are substituted once, so that their values are never templates.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Template {
    text: Box<str>,
    /// Including the braces.
    placeholders: Box<[Range<usize>]>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("expected a name of letters, digits, `_` or `-`, and then `}}}}`, after the `{{{{` at byte {0}")]
    InvalidPlaceholder(usize),
    #[error("a template can have at most {PLACEHOLDERS_MAX} placeholders")]
    TooManyPlaceholders,
}

impl Template {
    /// Spaces around a name are ignored. Of three or more opening braces, the last two count.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        let mut placeholders = Vec::new();
        let mut end = 0;
        while let Some(offset) = text[end..].find("{{") {
            let rest = text[end + offset..].trim_start_matches('{');
            let start = text.len() - rest.len() - 2;
            let (inner, _) = rest.split_once("}}").ok_or(TemplateError::InvalidPlaceholder(start))?;
            let name = inner.trim_matches(' ');
            if name.is_empty()
                || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
            {
                return Err(TemplateError::InvalidPlaceholder(start));
            }
            if placeholders.len() == PLACEHOLDERS_MAX {
                return Err(TemplateError::TooManyPlaceholders);
            }
            end = start + inner.len() + 4;
            placeholders.push(start..end);
        }
        Ok(Self { text: text.into(), placeholders: placeholders.into() })
    }

    /// Returns the text as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the name in each placeholder, in order and with repetitions.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.placeholders.iter().map(|range| self.text[range.start + 2..range.end - 2].trim_matches(' '))
    }

    /// Replaces each placeholder by `value_of` its name, and stops at the first error of that.
    pub fn render<V: AsRef<str>, E>(
        &self,
        mut value_of: impl FnMut(&str) -> Result<V, E>,
    ) -> Result<String, E> {
        let mut rendered = String::new();
        let mut end = 0;
        for (range, name) in self.placeholders.iter().zip(self.variables()) {
            rendered.push_str(&self.text[end..range.start]);
            rendered.push_str(value_of(name)?.as_ref());
            end = range.end;
        }
        rendered.push_str(&self.text[end..]);
        Ok(rendered)
    }
}

const PLACEHOLDERS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_not_substituted_again() {
        let template = Template::parse("é{{a}} {{{ b }}} }}").unwrap();
        assert_eq!(template.variables().collect::<Vec<_>>(), ["a", "b"]);
        let rendered = template.render(|name| Ok::<_, ()>(if name == "a" { "{{b}}" } else { "2" }));
        assert_eq!(rendered.unwrap(), "é{{b}} {2} }}");
    }

    #[test]
    fn malformed_placeholders_are_errors() {
        for text in ["a {{b", "a {{}}", "a {{b c}}", "a {{b}", "a {{b {{c}}"] {
            assert_eq!(Template::parse(text), Err(TemplateError::InvalidPlaceholder(2)), "{text}");
        }
        assert_eq!(Template::parse(&"{{a}}".repeat(65)), Err(TemplateError::TooManyPlaceholders));
    }
}
