//! Executes a template.

use super::function::{ANY, Environment, Function, STRING};
use super::tree::{Branch, Call, Command, Constant, Node, Operand, Pipeline, Place, Term};
use super::value::{DURATION, IntType, Value};
use super::{MAX_DEPTH, MAX_STEPS, Template, TemplateError, check_size, printf, time};

impl Template {
    pub(crate) fn expand(&self, data: &Value, environment: &mut Environment<'_, '_>) -> Result<String, TemplateError> {
        let declared = self.variables.iter().map(|(name, field)| (*name, data.field(field).unwrap_or(Value::Nil)));
        let variables = std::iter::once(("$", data.clone())).chain(declared).collect();
        let name = self.name.as_str();
        let out = String::new();
        let mut run = Run { template: self, environment, name, variables, place: None, depth: 0, steps: 0, out };
        match (run.list(data, &self.root), run.place) {
            (Ok(_), _) => Ok(run.out),
            (Err(message), None) => Err(TemplateError(format!("{}: {message}", self.name))),
            (Err(message), Some(place)) => {
                let (line, column) = self.position(place.at());
                Err(TemplateError(format!(
                    "{}:{line}:{column}: executing {:?} at <{place}>: {message}",
                    self.name, run.name
                )))
            }
        }
    }
}

/// The control flow after a list of nodes.
#[derive(PartialEq)]
enum Flow {
    Done,
    Break,
    Continue,
}

/// The arguments of a call. The value of the previous command in the pipeline is the last one.
#[derive(Default)]
struct Arguments<'t> {
    written: &'t [Operand],
    piped: Option<Value>,
}

impl Arguments<'_> {
    fn len(&self) -> usize {
        self.written.len() + usize::from(self.piped.is_some())
    }
}

struct Run<'t, 'a, 'q> {
    template: &'t Template,
    environment: &'t mut Environment<'a, 'q>,
    /// The name of the running template, which may be one of `define`.
    name: &'t str,
    variables: Vec<(&'t str, Value)>,
    /// The node that errors refer to.
    place: Option<&'t dyn Place>,
    depth: usize,
    steps: usize,
    out: String,
}

impl<'t> Run<'t, '_, '_> {
    /// Counts steps. Long strings count as several ones.
    fn step(&mut self, bytes: usize) -> Result<(), String> {
        self.steps += 1 + bytes / 256;
        if self.steps > MAX_STEPS { Err(format!("exceeded the maximum of {MAX_STEPS} steps")) } else { Ok(()) }
    }

    fn write(&mut self, text: &str) -> Result<(), String> {
        check_size(self.out.len() + text.len()).map(|()| self.out.push_str(text))
    }

    fn list(&mut self, dot: &Value, nodes: &'t [Node]) -> Result<Flow, String> {
        if self.depth > MAX_DEPTH {
            return Err(format!("exceeded the maximum depth of {MAX_DEPTH}"));
        }
        self.depth += 1;
        let mut flow = Flow::Done;
        for node in nodes {
            flow = self.node(dot, node)?;
            if flow != Flow::Done {
                break;
            }
        }
        self.depth -= 1;
        Ok(flow)
    }

    fn node(&mut self, dot: &Value, node: &'t Node) -> Result<Flow, String> {
        self.step(0)?;
        let scope = self.variables.len();
        let flow = match node {
            Node::Text(text) => self.write(text).map(|()| Flow::Done),
            Node::Action(pipeline) => {
                let value = self.pipeline(dot, pipeline)?;
                if pipeline.variables.is_empty() {
                    self.write(&value.printed())?;
                }
                return Ok(Flow::Done);
            }
            Node::If(branch) | Node::With(branch) => match self.pipeline(dot, &branch.pipeline)? {
                value if !value.is_true() => self.list(dot, &branch.otherwise),
                value => self.list(if matches!(node, Node::With(_)) { &value } else { dot }, &branch.then),
            },
            Node::Range(branch) => self.range(dot, branch),
            Node::Template(call) => self.call_template(dot, call),
            Node::Break => Ok(Flow::Break),
            Node::Continue => Ok(Flow::Continue),
        };
        self.variables.truncate(scope);
        flow
    }

    fn range(&mut self, dot: &Value, branch: &'t Branch) -> Result<Flow, String> {
        let value = self.pipeline(dot, &branch.pipeline)?;
        let names = &branch.pipeline.variables;
        let entries: Box<dyn Iterator<Item = (Value, Value)>> = match (&value, value.entries()) {
            (Value::Int(count, _), _) if names.len() > 1 => {
                return Err(format!("can't use {count} to iterate over more than one variable"));
            }
            (&Value::Int(count, kind), _) => {
                Box::new((0..count).map(move |number| (Value::Nil, Value::Int(number, kind))))
            }
            (Value::Nil, _) => Box::new(std::iter::empty()),
            (_, Some(entries)) => Box::new(entries.into_iter()),
            (_, None) => return Err(format!("range can't iterate over {}", printf::plain(&value))),
        };
        let scope = self.variables.len();
        let mut is_empty = true;
        for (key, element) in entries {
            is_empty = false;
            self.step(0)?;
            for (name, value) in names.iter().rev().zip([element.clone(), key]) {
                *self.variable(name)? = value;
            }
            if self.list(&element, &branch.then)? == Flow::Break {
                break;
            }
            self.variables.truncate(scope);
        }
        if is_empty { self.list(dot, &branch.otherwise) } else { Ok(Flow::Done) }
    }

    fn call_template(&mut self, dot: &Value, call: &'t Call) -> Result<Flow, String> {
        self.place = Some(call);
        let nodes =
            self.template.defined.get(&call.name).ok_or_else(|| format!("template {:?} not defined", call.name))?;
        let dot = call.pipeline.as_ref().map_or(Ok(Value::Nil), |pipeline| self.pipeline(dot, pipeline))?;
        let outer = (std::mem::replace(&mut self.variables, vec![("$", dot.clone())]), self.name);
        self.name = &call.name;
        self.list(&dot, nodes).inspect(|_| (self.variables, self.name) = outer)
    }

    fn variable(&mut self, name: &str) -> Result<&mut Value, String> {
        let found = self.variables.iter_mut().rfind(|variable| variable.0 == name);
        found.map(|variable| &mut variable.1).ok_or_else(|| format!("undefined variable: {name}"))
    }

    fn pipeline(&mut self, dot: &Value, pipeline: &'t Pipeline) -> Result<Value, String> {
        self.place = Some(pipeline);
        let mut piped = None;
        for command in &pipeline.commands {
            piped = Some(self.command(dot, command, piped)?);
        }
        let value = piped.unwrap_or(Value::Nil);
        for name in &pipeline.variables {
            if pipeline.assigns {
                *self.variable(name)? = value.clone();
            } else {
                self.variables.push((name, value.clone()));
            }
        }
        Ok(value)
    }

    fn command(&mut self, dot: &Value, command: &'t Command, piped: Option<Value>) -> Result<Value, String> {
        let first = &command.first;
        if first.term == Term::Nil {
            self.place = Some(first);
            return Err("nil is not a command".to_owned());
        }
        self.operand(dot, first, Arguments { written: &command.arguments, piped }, command)
    }

    /// Evaluates an operand. Its function or last method gets the arguments, and a failure of the function refers to `call`.
    fn operand(
        &mut self,
        dot: &Value,
        operand: &'t Operand,
        arguments: Arguments<'t>,
        call: &'t dyn Place,
    ) -> Result<Value, String> {
        self.place = Some(operand);
        let mut value = match &operand.term {
            Term::Function(function) if operand.fields.is_empty() => {
                return self.call(dot, function, None, arguments, call);
            }
            _ if operand.fields.is_empty() && arguments.len() > 0 => {
                return Err(format!("can't give argument to non-function {operand}"));
            }
            Term::Function(function) => self.call(dot, function, None, Arguments::default(), operand)?,
            Term::Dot => dot.clone(),
            Term::Nil => Value::Nil,
            Term::Variable(name) => self.variable(name)?.clone(),
            Term::Pipeline(pipeline) => self.pipeline(dot, pipeline)?,
            Term::Constant(Constant::Bool(value), _) => Value::Bool(*value),
            Term::Constant(Constant::Int(number), _) => Value::int(*number),
            Term::Constant(Constant::Float(number), _) => Value::Float(*number),
            Term::Constant(Constant::Text(text), _) => text.as_str().into(),
        };
        let Some((last, path)) = operand.fields.split_last() else { return Ok(value) };
        for name in path {
            value = self.field(dot, value, name, Arguments::default(), operand)?;
        }
        self.field(dot, value, last, arguments, operand)
    }

    fn field(
        &mut self,
        dot: &Value,
        receiver: Value,
        name: &str,
        arguments: Arguments<'t>,
        operand: &'t Operand,
    ) -> Result<Value, String> {
        if let Some(method) = time::method(&receiver, name) {
            return self.call(dot, method, Some(receiver), arguments, operand);
        }
        match (receiver.field(name), &receiver) {
            (_, Value::Nil) => Ok(Value::Nil),
            (None, _) => Err(format!("can't evaluate field {name} in type {}", receiver.type_name())),
            (Some(value), _) if arguments.len() == 0 => Ok(value),
            (_, Value::Labels(_) | Value::Map(_)) => Err(format!("{name} is not a method but has arguments")),
            _ => Err(format!("{name} has arguments but cannot be invoked as function")),
        }
    }

    fn call(
        &mut self,
        dot: &Value,
        function: &'static Function,
        receiver: Option<Value>,
        arguments: Arguments<'t>,
        call: &'t dyn Place,
    ) -> Result<Value, String> {
        let Function { name, parameters, is_variadic, run } = *function;
        let wanted = parameters.len();
        let given = arguments.len();
        if is_variadic && given < wanted {
            return Err(format!(
                "wrong number of args for {name}: want at least {wanted} got {}",
                arguments.written.len()
            ));
        } else if !is_variadic && given != wanted {
            return Err(format!("wrong number of args for {name}: want {wanted} got {given}"));
        }
        let mut values = Vec::from_iter(receiver);
        let mut types = parameters.iter().copied();
        for operand in arguments.written {
            let value = self.argument(dot, operand, types.next().unwrap_or(ANY))?;
            // These two do not evaluate the arguments after the one that decides.
            if matches!(name, "and" | "or") && value.is_true() == (name == "or") {
                return Ok(value);
            }
            values.push(value);
        }
        values.extend(arguments.piped.map(|value| check_type(value, types.next().unwrap_or(ANY))).transpose()?);
        let bytes = values.iter().map(|value| value.text().len()).sum();
        self.step(bytes)?;
        let result = check_size(bytes).and_then(|()| run(self.environment, &values));
        result.and_then(|value| check_size(value.text().len()).map(|()| value)).map_err(|message| {
            self.place = Some(call);
            format!("error calling {name}: {message}")
        })
    }

    fn argument(&mut self, dot: &Value, operand: &'t Operand, wanted: &str) -> Result<Value, String> {
        let value = self.operand(dot, operand, Arguments::default(), operand)?;
        match (&operand.term, &value, wanted) {
            _ if wanted == ANY || wanted == value.type_name() => Ok(value),
            (Term::Nil, ..) => Err(format!("cannot assign nil to {wanted}")),
            (Term::Constant(..), Value::Int(number, _), DURATION) => Ok(Value::Int(*number, IntType::Duration)),
            (Term::Constant(..), Value::Float(number), DURATION) if number.fract() == 0.0 => {
                Ok(Value::Int(*number as i64, IntType::Duration))
            }
            (Term::Constant(..), _, STRING) => Err(format!("expected string; found {operand}")),
            (Term::Constant(..), _, "int" | DURATION) => Err(format!("expected integer; found {operand}")),
            (Term::Constant(..), ..) => Err(format!("can't handle {operand} for arg of type {wanted}")),
            _ => check_type(value, wanted),
        }
    }
}

fn check_type(value: Value, wanted: &str) -> Result<Value, String> {
    match value {
        _ if wanted == ANY || wanted == value.type_name() => Ok(value),
        Value::Nil => Err(format!("invalid value; expected {wanted}")),
        _ => Err(format!("wrong type for value; expected {wanted}; got {}", value.type_name())),
    }
}
