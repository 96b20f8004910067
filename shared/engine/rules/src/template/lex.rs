//! Splits a template into tokens.

/// An offset in the template and a message.
pub(super) type SyntaxError = (usize, String);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    Open,
    Close,
    Space,
    /// A keyword or the name of a function.
    Word,
    /// A dot, with or without a name.
    Field,
    Variable,
    Number,
    /// A string or character in quotes.
    Quoted,
    /// `:=` or one other character.
    Sign,
    End,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) kind: Kind,
    pub(super) text: &'a str,
    pub(super) at: usize,
}

const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];

struct Lexer<'a> {
    text: &'a str,
    at: usize,
    tokens: Vec<Token<'a>>,
}

/// Returns the tokens. The last one is [`Kind::End`].
pub(super) fn lex(text: &str) -> Result<Vec<Token<'_>>, SyntaxError> {
    let mut lexer = Lexer { text, at: 0, tokens: Vec::new() };
    while let Some(length) = lexer.rest().find("{{") {
        let before = &lexer.rest()[..length];
        let inside = &lexer.rest()[length + 2..];
        let trims = inside.strip_prefix('-').is_some_and(|rest| rest.starts_with(SPACES));
        let start = lexer.at;
        lexer.take(Kind::Text, if trims { before.trim_end_matches(SPACES).len() } else { length });
        lexer.at = start + length + if trims { 4 } else { 2 };
        if lexer.rest().starts_with("/*") { lexer.comment() } else { lexer.action() }?;
    }
    lexer.take(Kind::Text, lexer.rest().len());
    lexer.take(Kind::End, 0);
    Ok(lexer.tokens)
}

fn is_name(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn take(&mut self, kind: Kind, length: usize) {
        if kind != Kind::Text || length > 0 {
            self.tokens.push(Token { kind, text: &self.rest()[..length], at: self.at });
        }
        self.at += length;
    }

    fn error<T>(&self, message: impl ToString) -> Result<T, SyntaxError> {
        Err((self.at, message.to_string()))
    }

    /// Skips the end of an action, and the white space that it trims. Returns whether the action has ended.
    fn close(&mut self) -> bool {
        let trimmed = self.rest().strip_prefix(SPACES).and_then(|rest| rest.strip_prefix("-}}"));
        let after = trimmed.map(|rest| rest.trim_start_matches(SPACES)).or_else(|| self.rest().strip_prefix("}}"));
        after.inspect(|after| self.at = self.text.len() - after.len()).is_some()
    }

    fn comment(&mut self) -> Result<(), SyntaxError> {
        let Some(length) = self.rest()[2..].find("*/") else { return self.error("unclosed comment") };
        self.at += length + 4;
        if self.close() { Ok(()) } else { self.error("comment ends before closing delimiter") }
    }

    fn action(&mut self) -> Result<(), SyntaxError> {
        self.take(Kind::Open, 0);
        loop {
            let at = self.at;
            if self.close() {
                self.tokens.push(Token { kind: Kind::Close, text: "}}", at });
                return Ok(());
            }
            let rest = self.rest();
            let Some(first) = rest.chars().next() else { return self.error("unclosed action") };
            match first {
                _ if SPACES.contains(&first) => self.take(Kind::Space, 1),
                '"' | '\'' | '`' => self.quoted(first)?,
                '.' if rest[1..].starts_with(|c: char| c.is_ascii_digit()) => self.number(),
                '+' | '-' | '0'..='9' => self.number(),
                '.' => self.name(Kind::Field, 1)?,
                '$' => self.name(Kind::Variable, 1)?,
                _ if is_name(first) => self.name(Kind::Word, 0)?,
                _ if rest.starts_with(":=") => self.take(Kind::Sign, 2),
                _ => self.take(Kind::Sign, first.len_utf8()),
            }
        }
    }

    fn name(&mut self, kind: Kind, prefix: usize) -> Result<(), SyntaxError> {
        let after = self.rest()[prefix..].trim_start_matches(is_name);
        match after.chars().next() {
            Some(next) if !SPACES.contains(&next) && !".,|:()".contains(next) && !after.starts_with("}}") => {
                self.error(format!("bad character U+{:04X} '{next}'", u32::from(next)))
            }
            _ => {
                self.take(kind, self.rest().len() - after.len());
                Ok(())
            }
        }
    }

    fn number(&mut self) {
        let rest = self.rest();
        let continues = |(at, c): &(usize, char)| {
            is_name(*c) || *c == '.' || (matches!(c, '+' | '-') && rest[..*at].ends_with(['e', 'E', 'p', 'P']))
        };
        let end = rest.char_indices().skip(1).find(|next| !continues(next));
        self.take(Kind::Number, end.map_or(rest.len(), |(at, _)| at));
    }

    fn quoted(&mut self, quote: char) -> Result<(), SyntaxError> {
        let mut chars = self.rest().char_indices().skip(1);
        while let Some((at, c)) = chars.next() {
            match c {
                _ if c == quote => {
                    self.take(Kind::Quoted, at + 1);
                    return Ok(());
                }
                '\\' if quote != '`' => drop(chars.next()),
                '\n' if quote != '`' => break,
                _ => {}
            }
        }
        self.error("unterminated quoted string")
    }
}
