//! Parses the tokens of a template, and checks its variables and functions.

use super::functions;
use super::lex::{Kind, SyntaxError, Token, lex};
use super::tree::{Branch, Call, Command, Constant, Node, Operand, Pipeline, Term};
use super::{MAX_DEPTH, Template, TemplateError};
use farview_model::number::parse_float;
use farview_model::quote::unquote;
use std::collections::BTreeMap;

type Parsed<T> = Result<T, SyntaxError>;

pub(super) fn parse(
    name: &str,
    text: &str,
    variables: &'static [(&'static str, &'static str)],
) -> Result<Template, TemplateError> {
    let name = name.to_owned();
    let defined = BTreeMap::new();
    let mut template =
        Template { name, text: text.to_owned(), variables, root: Vec::new(), defined, has_queries: false };
    let root = lex(text).and_then(|tokens| {
        let variables = variables.iter().map(|(name, _)| *name).collect();
        let mut parser = Parser { tokens, next: 0, variables, depth: 0, in_range: false, template: &mut template };
        match parser.list()? {
            (nodes, Ending::Text) => Ok(nodes),
            (_, Ending::End) => parser.error("unexpected {{end}}"),
            (_, Ending::Else) => parser.error("unexpected {{else}}"),
        }
    });
    match root {
        Ok(root) => Ok(Template { root, ..template }),
        Err((at, message)) => Err(TemplateError(format!("{}:{}: {message}", template.name, template.position(at).0))),
    }
}

/// The terminator of a list of nodes.
enum Ending {
    Text,
    End,
    /// The word `else`. The rest of its action has not been read.
    Else,
}

struct Parser<'a> {
    tokens: Vec<Token<'a>>,
    next: usize,
    /// The variables in scope, except `$`.
    variables: Vec<&'a str>,
    depth: usize,
    in_range: bool,
    template: &'a mut Template,
}

impl<'a> Parser<'a> {
    fn peek(&self) -> Token<'a> {
        self.tokens[self.next.min(self.tokens.len() - 1)]
    }

    /// Skips spaces, and returns the next token without consuming it.
    fn upcoming(&mut self) -> Token<'a> {
        while self.peek().kind == Kind::Space {
            self.next += 1;
        }
        self.peek()
    }

    fn take(&mut self, text: &str) -> bool {
        let found = self.upcoming().text == text;
        self.next += usize::from(found);
        found
    }

    fn expect(&mut self, text: &str, context: &str) -> Parsed<()> {
        if self.take(text) { Ok(()) } else { self.unexpected(context) }
    }

    fn error<T>(&self, message: impl ToString) -> Parsed<T> {
        Err((self.peek().at, message.to_string()))
    }

    fn unexpected<T>(&self, context: &str) -> Parsed<T> {
        self.error(format!("unexpected {:?} in {context}", self.peek().text))
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.depth == MAX_DEPTH {
            return self.error(format!("exceeded the maximum depth of {MAX_DEPTH}"));
        }
        self.depth += 1;
        parse(self).inspect(|_| self.depth -= 1)
    }

    fn list(&mut self) -> Parsed<(Vec<Node>, Ending)> {
        let mut nodes = Vec::new();
        loop {
            let token = self.peek();
            self.next += 1;
            match token.kind {
                Kind::End => return Ok((nodes, Ending::Text)),
                Kind::Text => nodes.push(Node::Text(token.text.to_owned())),
                _ if self.take("end") => return self.expect("}}", "end").map(|()| (nodes, Ending::End)),
                _ if self.take("else") => return Ok((nodes, Ending::Else)),
                _ if self.depth == 0 && self.take("define") => {
                    let name = self.name("define clause")?;
                    self.expect("}}", "define clause")?;
                    self.define(name)?;
                }
                _ => nodes.push(self.action()?),
            }
        }
    }

    fn list_until_end(&mut self) -> Parsed<Vec<Node>> {
        match self.list()? {
            (nodes, Ending::End) => Ok(nodes),
            (_, Ending::Else) => self.error("expected end; found {{else}}"),
            (_, Ending::Text) => self.error("unexpected EOF: {{end}} is missing"),
        }
    }

    fn action(&mut self) -> Parsed<Node> {
        let keyword = self.upcoming().text;
        self.next += 1;
        match keyword {
            "if" | "with" | "range" => self.nested(|parser| parser.branch(keyword)),
            "break" | "continue" if !self.in_range => self.error(format!("{{{{{keyword}}}}} outside {{{{range}}}}")),
            "break" => self.expect("}}", keyword).map(|()| Node::Break),
            "continue" => self.expect("}}", keyword).map(|()| Node::Continue),
            "template" | "block" => {
                let at = self.upcoming().at;
                let name = self.name(keyword)?;
                let is_bare = keyword == "template" && self.take("}}");
                let pipeline = if is_bare { None } else { Some(self.pipeline(keyword, "}}")?) };
                if keyword == "block" {
                    self.define(name.clone())?;
                }
                Ok(Node::Template(Call { at, name, pipeline }))
            }
            _ => {
                self.next -= 1;
                self.pipeline("command", "}}").map(Node::Action)
            }
        }
    }

    fn name(&mut self, context: &str) -> Parsed<String> {
        match self.operand()?.term {
            Term::Constant(Constant::Text(name), _) => Ok(name),
            _ => self.error(format!("expected a name in quotes in {context}")),
        }
    }

    fn define(&mut self, name: String) -> Parsed<()> {
        let outer = (std::mem::take(&mut self.variables), std::mem::take(&mut self.in_range));
        let nodes = self.nested(Self::list_until_end)?;
        (self.variables, self.in_range) = outer;
        let is_blank =
            |nodes: &[Node]| nodes.iter().all(|node| matches!(node, Node::Text(text) if text.trim().is_empty()));
        if self.template.defined.get(&name).is_none_or(|known| is_blank(known)) {
            self.template.defined.insert(name, nodes);
        } else if !is_blank(&nodes) {
            return self.error(format!("multiple definition of template {name:?}"));
        }
        Ok(())
    }

    fn branch(&mut self, keyword: &str) -> Parsed<Node> {
        let scope = self.variables.len();
        let in_range = self.in_range;
        let pipeline = self.pipeline(keyword, "}}")?;
        self.in_range |= keyword == "range";
        let (then, ending) = self.list()?;
        self.in_range = in_range;
        let otherwise = match ending {
            Ending::Text => return self.error("unexpected EOF: {{end}} is missing"),
            Ending::End => Vec::new(),
            Ending::Else if keyword != "range" && self.take(keyword) => {
                vec![self.nested(|parser| parser.branch(keyword))?]
            }
            Ending::Else => self.expect("}}", "else").and_then(|()| self.list_until_end())?,
        };
        self.variables.truncate(scope);
        let branch = Branch { pipeline, then, otherwise };
        Ok(match keyword {
            "if" => Node::If(branch),
            "with" => Node::With(branch),
            _ => Node::Range(branch),
        })
    }

    fn pipeline(&mut self, context: &str, end: &str) -> Parsed<Pipeline> {
        let mut pipeline =
            Pipeline { at: self.upcoming().at, variables: Vec::new(), assigns: false, commands: Vec::new() };
        while self.upcoming().kind == Kind::Variable {
            let start = self.next;
            let name = self.peek().text;
            self.next += 1;
            let sign = self.upcoming().text;
            if !matches!(sign, ":=" | "=" | ",") {
                self.next = start;
                break;
            }
            self.next += 1;
            self.variables.push(name);
            pipeline.variables.push(name.to_owned());
            pipeline.assigns = sign == "=";
            if sign != "," {
                break;
            } else if context != "range" || pipeline.variables.len() > 1 {
                return self.error(format!("too many declarations in {context}"));
            }
        }
        while !self.take(end) {
            let command = self.command()?;
            let Operand { term, fields, .. } = &command.first;
            if !pipeline.commands.is_empty()
                && fields.is_empty()
                && matches!(term, Term::Dot | Term::Nil | Term::Constant(..))
            {
                return self.error(format!("non executable command in pipeline stage {}", pipeline.commands.len() + 1));
            }
            pipeline.commands.push(command);
        }
        if pipeline.commands.is_empty() { self.error(format!("missing value for {context}")) } else { Ok(pipeline) }
    }

    fn command(&mut self) -> Parsed<Command> {
        let mut command = Command { at: self.upcoming().at, first: self.operand()?, arguments: Vec::new() };
        loop {
            let has_space = self.peek().kind == Kind::Space;
            if self.take("|") || matches!(self.peek().text, "}}" | ")") {
                return Ok(command);
            } else if !has_space {
                return self.unexpected("operand");
            }
            command.arguments.push(self.operand()?);
        }
    }

    fn operand(&mut self) -> Parsed<Operand> {
        let Token { kind, text, mut at } = self.upcoming();
        let constant = |value| Term::Constant(value, text.to_owned());
        let mut fields = Vec::new();
        let term = match (kind, text) {
            (Kind::Field, ".") => Term::Dot,
            (Kind::Field, _) => {
                fields.push(text[1..].to_owned());
                Term::Dot
            }
            (Kind::Variable, _) if text == "$" || self.variables.contains(&text) => Term::Variable(text.to_owned()),
            (Kind::Variable, _) => return self.error(format!("undefined variable {text:?}")),
            (Kind::Word, "nil") => Term::Nil,
            (Kind::Word, "true" | "false") => constant(Constant::Bool(text == "true")),
            (Kind::Word, _) => {
                let Some(function) = functions::find(text) else {
                    return self.error(format!("function {text:?} not defined"));
                };
                self.template.has_queries |= text == "query";
                Term::Function(function)
            }
            (Kind::Number, _) => {
                constant(number(text).map_or_else(|| self.error(format!("illegal number syntax: {text:?}")), Ok)?)
            }
            (Kind::Quoted, _) => {
                constant(quoted(text).map_or_else(|| self.error(format!("invalid syntax: {text}")), Ok)?)
            }
            (Kind::Sign, "(") => {
                self.next += 1;
                let pipeline = self.nested(|parser| parser.pipeline("parenthesized pipeline", ")"))?;
                self.next -= 1;
                Term::Pipeline(Box::new(pipeline))
            }
            _ => return self.unexpected("command"),
        };
        self.next += 1;
        let has_field = |token: Token<'_>| token.kind == Kind::Field && token.text != ".";
        if has_field(self.peek()) {
            if fields.is_empty() && matches!(term, Term::Dot | Term::Nil | Term::Constant(..)) {
                return self.error(format!("unexpected . after term {text:?}"));
            }
            at = self.peek().at;
        }
        while has_field(self.peek()) {
            fields.push(self.peek().text[1..].to_owned());
            self.next += 1;
        }
        Ok(Operand { at, term, fields })
    }
}

fn number(text: &str) -> Option<Constant> {
    let plain = text.replace('_', "").to_ascii_lowercase();
    let (sign, digits) = plain.split_at(usize::from(plain.starts_with(['+', '-'])));
    let (radix, digits) = match digits.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ => (if digits.starts_with('0') { 8 } else { 10 }, digits),
    };
    match i64::from_str_radix(&format!("{sign}{digits}"), radix) {
        Ok(number) => Some(Constant::Int(number)),
        Err(_) => parse_float(&plain).filter(|_| plain.contains(['.', 'e', 'p'])).map(Constant::Float),
    }
}

fn quoted(text: &str) -> Option<Constant> {
    let unquoted = String::from_utf8_lossy(&unquote(text).ok()?).into_owned();
    if !text.starts_with('\'') {
        return Some(Constant::Text(unquoted));
    }
    let mut chars = unquoted.chars();
    chars.next().filter(|_| chars.next().is_none()).map(|c| Constant::Int(u32::from(c).into()))
}
