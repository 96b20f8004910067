//! The syntax tree of a template. Nodes are printed as in Go, for error messages.

use super::function::Function;
use std::fmt::{self, Display, Formatter};

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Node {
    Text(String),
    Action(Pipeline),
    If(Branch),
    With(Branch),
    Range(Branch),
    Template(Call),
    Break,
    Continue,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Branch {
    pub(super) pipeline: Pipeline,
    pub(super) then: Vec<Node>,
    pub(super) otherwise: Vec<Node>,
}

/// The action `template`.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Call {
    pub(super) at: usize,
    pub(super) name: String,
    pub(super) pipeline: Option<Pipeline>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Pipeline {
    pub(super) at: usize,
    pub(super) variables: Vec<String>,
    /// Whether the variables are assigned with `=`, not declared.
    pub(super) assigns: bool,
    pub(super) commands: Vec<Command>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Command {
    pub(super) at: usize,
    pub(super) first: Operand,
    pub(super) arguments: Vec<Operand>,
}

/// A term and the fields after it. `.a.b` is the dot with two fields.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Operand {
    pub(super) at: usize,
    pub(super) term: Term,
    pub(super) fields: Vec<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Term {
    Dot,
    Nil,
    Variable(String),
    Function(&'static Function),
    Pipeline(Box<Pipeline>),
    /// A constant with its source text.
    Constant(Constant, String),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Constant {
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
}

/// A node that an error can refer to.
pub(super) trait Place: Display {
    /// Returns the offset in the text of the template.
    fn at(&self) -> usize;
}

macro_rules! places {
    ($($node:ty),*) => {$(
        impl Place for $node {
            fn at(&self) -> usize {
                self.at
            }
        }
    )*};
}
places!(Call, Pipeline, Command, Operand);

impl Display for Call {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let pipeline = self.pipeline.as_ref().map(|pipeline| format!(" {pipeline}")).unwrap_or_default();
        write!(f, "{{{{template {:?}{pipeline}}}}}", self.name)
    }
}

impl Display for Pipeline {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if !self.variables.is_empty() {
            write!(f, "{} {} ", self.variables.join(", "), if self.assigns { "=" } else { ":=" })?;
        }
        f.write_str(&self.commands.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | "))
    }
}

impl Display for Command {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.first)?;
        self.arguments.iter().try_for_each(|argument| write!(f, " {argument}"))
    }
}

impl Display for Operand {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.term {
            Term::Dot if self.fields.is_empty() => f.write_str("."),
            Term::Dot => Ok(()),
            Term::Nil => f.write_str("nil"),
            Term::Variable(text) | Term::Constant(_, text) => f.write_str(text),
            Term::Function(function) => f.write_str(function.name),
            Term::Pipeline(pipeline) => write!(f, "({pipeline})"),
        }?;
        self.fields.iter().try_for_each(|field| write!(f, ".{field}"))
    }
}
