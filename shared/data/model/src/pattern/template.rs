//! Replacements in Go's syntax: `$name`, `${name}`, `$1`, `$$`. Names are as long as possible: `$1x` is the group named `1x`.

/// A replacement: literals and groups of the match.
#[derive(Debug, Clone)]
pub struct Template(Vec<Token>);

#[derive(Debug, Clone)]
enum Token {
    Text(String),
    Group(usize),
}

impl Template {
    /// Parses a replacement for matches of `regex`. A group that `regex` does not have is replaced by nothing.
    pub fn parse(text: &str, regex: &regex::Regex) -> Self {
        let mut tokens = Vec::new();
        let mut rest = text;
        while let Some(at) = rest.find('$') {
            tokens.push(Token::Text(rest[..at].to_owned()));
            rest = &rest[at + 1..];
            if let Some(tail) = rest.strip_prefix('$') {
                tokens.push(Token::Text("$".to_owned()));
                rest = tail;
                continue;
            }
            let (name, tail) = match rest.strip_prefix('{').and_then(|inner| inner.split_once('}')) {
                Some((name, tail)) => (name, tail),
                None => {
                    let end = rest.find(|c: char| !(c.is_alphanumeric() || c == '_')).unwrap_or(rest.len());
                    rest.split_at(end)
                }
            };
            if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || c == '_') {
                tokens.push(Token::Text("$".to_owned()));
                continue;
            }
            rest = tail;
            let group = match name.parse::<usize>() {
                Ok(number) => Some(number).filter(|number| *number < regex.captures_len()),
                Err(_) => regex.capture_names().position(|group| group == Some(name)),
            };
            tokens.extend(group.map(Token::Group));
        }
        tokens.push(Token::Text(rest.to_owned()));
        Self(tokens)
    }

    /// Returns the replacement for a match.
    pub fn expand(&self, found: &regex::Captures<'_>) -> String {
        self.pieces(found).collect()
    }

    /// Returns the length of [`Self::expand`] in bytes, without building it.
    pub fn expanded_len(&self, found: &regex::Captures<'_>) -> usize {
        self.pieces(found).map(str::len).sum()
    }

    fn pieces<'a>(&'a self, found: &'a regex::Captures<'_>) -> impl Iterator<Item = &'a str> {
        self.0.iter().map(|token| match token {
            Token::Text(text) => text.as_str(),
            Token::Group(group) => found.get(*group).map_or("", |group| group.as_str()),
        })
    }

    /// Returns whether `text` has all literals in their order, as each replacement does.
    pub fn may_give(&self, text: &str) -> bool {
        let mut literals = self.0.iter().filter_map(|token| match token {
            Token::Text(literal) => Some(literal.as_str()),
            Token::Group(_) => None,
        });
        let Some(mut rest) = text.strip_prefix(literals.next().unwrap_or_default()) else { return false };
        let Some(last) = literals.next_back() else { return rest.is_empty() };
        for literal in literals {
            let Some((_, after)) = rest.split_once(literal) else { return false };
            rest = after;
        }
        rest.ends_with(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_names_are_as_long_as_possible() {
        let regex = crate::pattern::compile("(?P<first>a+)(b*)").unwrap();
        let found = regex.captures("aab").unwrap();
        for (template, text) in [
            ("$1-$2", "aa-b"),
            ("${1}x", "aax"),
            ("$1x", ""),
            ("$first.$0", "aa.aab"),
            ("$$1", "$1"),
            ("$9|$none", "|"),
            ("a$", "a$"),
            ("${", "${"),
            ("${a b}", "${a b}"),
        ] {
            assert_eq!(Template::parse(template, &regex).expand(&found), text, "{template}");
        }
    }
}
