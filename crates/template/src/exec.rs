//! Template execution.

use std::sync::Arc;

use crate::functions::{Function, short_circuits_on};
use crate::parse::PREDEFINED_VARIABLES;
use crate::tree::{Branch, Command, Node, Operand, Pipeline};
use crate::value::{Alert, Value};
use crate::{Data, Template};

/// Maximum length of the output and of each string that a function returns, in bytes.
pub(crate) const MAX_LENGTH: usize = 1 << 20;
/// Maximum total [size](Value::size) of the values that are converted to text at once.
const MAX_FORMATTED_BYTES: usize = 4 << 20;
/// The functions that accept query results of any size, because they do not convert them to text.
const RESULT_FUNCTIONS: [&str; 6] = ["len", "index", "first", "sortByLabel", "not", "args"];
/// Maximum total size of all values that one expansion copies or creates.
pub(crate) const MAX_VALUE_BYTES: usize = 64 << 20;
/// Number of steps that a query counts for.
const QUERY_STEPS: usize = 10;
/// Number of samples in a `range` that count as one step.
const SAMPLES_PER_STEP: usize = 16;
/// Maximum length of an error message, which may contain values, in characters.
const MAX_ERROR_CHARS: usize = 1_000;
/// Maximum number of steps. Each executed node and each iteration over an integer is one step.
const MAX_STEPS: usize = 100_000;
/// Maximum depth of nested template calls.
const MAX_DEPTH: usize = 64;

type ExecResult<T> = Result<T, String>;

/// The control flow after a node.
#[derive(PartialEq)]
enum Flow {
    Node,
    Break,
    Continue,
}

struct Executor<'a> {
    template: &'a Template,
    data: &'a Data<'a>,
    out: String,
    variables: Vec<(String, Value)>,
    steps: usize,
    value_bytes: usize,
    depth: usize,
}

pub(crate) fn expand(template: &Template, data: &Data<'_>) -> ExecResult<String> {
    let dot = Value::Alert(Arc::new(Alert {
        labels: data.labels.clone(),
        external_labels: data.external_labels.clone(),
        external_url: data.external_url.to_owned(),
        value: Value::from(data.value),
    }));
    let mut variables = vec![("$".to_owned(), dot.clone())];
    for (name, field) in PREDEFINED_VARIABLES {
        variables.push((name.to_owned(), dot.field(field, &[])?));
    }
    let out = String::new();
    let mut run = Executor { template, data, out, variables, steps: 0, value_bytes: 0, depth: 0 };
    let truncate = |error: String| error.chars().take(MAX_ERROR_CHARS).collect::<String>();
    run.nodes(&template.main, &dot).map_err(truncate)?;
    Ok(run.out)
}

impl Executor<'_> {
    /// Executes nodes in a new variable scope.
    fn nodes(&mut self, nodes: &[Node], dot: &Value) -> ExecResult<Flow> {
        let scope_len = self.variables.len();
        let mut next = Flow::Node;
        for node in nodes {
            next = self.node(node, dot)?;
            if next != Flow::Node {
                break;
            }
        }
        self.variables.truncate(scope_len);
        Ok(next)
    }

    fn node(&mut self, node: &Node, dot: &Value) -> ExecResult<Flow> {
        self.step(1)?;
        match node {
            Node::Text(text) => self.write(text)?,
            Node::Print(pipeline) => {
                let value = self.pipeline(pipeline, dot)?;
                if pipeline.variables.is_empty() {
                    check_total_size(std::slice::from_ref(&value), MAX_FORMATTED_BYTES)?;
                    self.write(&value.to_string())?;
                }
            }
            Node::Choice { branches, otherwise } => return self.choose(branches, otherwise, dot),
            Node::Range { branch, otherwise } => return self.range(branch, otherwise, dot),
            Node::Template { name, data } => {
                let dot = match data {
                    Some(data) => self.pipeline(data, dot)?,
                    None => Value::Missing,
                };
                let template = self.template;
                let nodes = template.named.get(name);
                let nodes = nodes.ok_or_else(|| format!("template {name:?} not defined"))?;
                self.depth += 1;
                if self.depth > MAX_DEPTH {
                    return Err(format!("exceeded maximum template depth ({MAX_DEPTH})"));
                }
                let outside = vec![("$".to_owned(), dot.clone())];
                let outside = std::mem::replace(&mut self.variables, outside);
                self.nodes(nodes, &dot)?;
                self.variables = outside;
                self.depth -= 1;
            }
            Node::Break => return Ok(Flow::Break),
            Node::Continue => return Ok(Flow::Continue),
        }
        Ok(Flow::Node)
    }

    fn step(&mut self, count: usize) -> ExecResult<()> {
        self.steps = self.steps.saturating_add(count);
        match self.steps > MAX_STEPS {
            true => Err(format!("exceeded maximum number of steps ({MAX_STEPS})")),
            false => Ok(()),
        }
    }

    /// Counts `bytes` for a value that was copied or created.
    fn count(&mut self, bytes: usize, value: Value) -> ExecResult<Value> {
        self.value_bytes += bytes;
        match self.value_bytes > MAX_VALUE_BYTES {
            true => Err(format!("exceeded maximum total size of values ({MAX_VALUE_BYTES} bytes)")),
            false => Ok(value),
        }
    }

    /// Counts a copy of a value. Only strings do not share their content.
    fn count_copy(&mut self, value: Value) -> ExecResult<Value> {
        self.count(if let Value::Text(text) = &value { text.len() } else { 0 }, value)
    }

    fn write(&mut self, text: &str) -> ExecResult<()> {
        if self.out.len() + text.len() > MAX_LENGTH {
            return Err(format!("exceeded maximum output length ({MAX_LENGTH} bytes)"));
        }
        self.out.push_str(text);
        Ok(())
    }

    /// Executes the first branch whose condition is true, or else `otherwise`.
    fn choose(&mut self, branches: &[Branch], otherwise: &[Node], dot: &Value) -> ExecResult<Flow> {
        let scope_len = self.variables.len();
        let next = 'chosen: {
            for branch in branches {
                let value = self.pipeline(&branch.pipeline, dot)?;
                if value.is_true() {
                    let dot = if branch.sets_dot { &value } else { dot };
                    break 'chosen self.nodes(&branch.then, dot);
                }
                self.step(1)?;
            }
            self.nodes(otherwise, dot)
        };
        self.variables.truncate(scope_len);
        next
    }

    fn range(&mut self, branch: &Branch, otherwise: &[Node], dot: &Value) -> ExecResult<Flow> {
        let over =
            self.pipeline(&Pipeline { variables: Vec::new(), ..branch.pipeline.clone() }, dot)?;
        let numbered = |values: Vec<Value>| (0..).map(Value::Int).zip(values).collect();
        let items: Vec<(Value, Value)> = match over {
            Value::Samples(samples) => {
                self.step(samples.len() / SAMPLES_PER_STEP)?;
                numbered(samples.iter().cloned().map(Value::Sample).collect())
            }
            Value::Labels(labels) => {
                labels.iter().map(|(name, value)| (Value::text(name), Value::text(value))).collect()
            }
            Value::Args(args) => {
                args.iter().map(|(name, value)| (Value::text(name), value.clone())).collect()
            }
            Value::Int(count) => {
                self.step(usize::try_from(count).unwrap_or(0))?;
                numbered((0..count).map(Value::Int).collect())
            }
            Value::Missing => Vec::new(),
            other => return Err(format!("range can't iterate over {other}")),
        };
        if items.is_empty() {
            return self.nodes(otherwise, dot);
        }
        let scope_len = self.variables.len();
        for (key, value) in items {
            match &branch.pipeline.variables[..] {
                [] => {}
                [item] => self.set(item, value.clone(), branch.pipeline.assigns),
                [first, second, ..] => {
                    self.set(first, key, branch.pipeline.assigns);
                    self.set(second, value.clone(), branch.pipeline.assigns);
                }
            }
            let next = self.nodes(&branch.then, &value)?;
            self.variables.truncate(scope_len);
            if next == Flow::Break {
                break;
            }
        }
        Ok(Flow::Node)
    }

    fn set(&mut self, name: &str, value: Value, assigns: bool) {
        match self.variables.iter_mut().rev().find(|(existing, _)| assigns && existing == name) {
            Some(variable) => variable.1 = value,
            None => self.variables.push((name.to_owned(), value)),
        }
    }

    fn pipeline(&mut self, pipeline: &Pipeline, dot: &Value) -> ExecResult<Value> {
        let mut value = None;
        for command in &pipeline.commands {
            value = Some(self.command(command, dot, value)?);
        }
        let value = value.unwrap_or(Value::Missing);
        for name in &pipeline.variables {
            self.set(name, value.clone(), pipeline.assigns);
        }
        Ok(value)
    }

    /// Evaluates a command. `last` is the result of the previous command, which becomes its last
    /// argument.
    fn command(
        &mut self,
        command: &Command,
        dot: &Value,
        last: Option<Value>,
    ) -> ExecResult<Value> {
        (self.data.check)().map_err(|error| error.message)?;
        match &command.operand {
            Operand::Function(function) => self.call(function, &command.arguments, dot, last),
            Operand::Fields(base, names) => {
                let mut arguments = self.values(&command.arguments, dot)?;
                arguments.extend(last);
                let base = self.operand(base, dot)?;
                self.count_copy(fields(base, names, &arguments)?)
            }
            Operand::Nil => Err("nil is not a command".to_owned()),
            _ if last.is_some() => Err("can't give argument to non-function".to_owned()),
            operand => self.operand(operand, dot),
        }
    }

    fn call(
        &mut self,
        function: &Function,
        arguments: &[Operand],
        dot: &Value,
        last: Option<Value>,
    ) -> ExecResult<Value> {
        let (name, count) = (function.name, arguments.len() + usize::from(last.is_some()));
        if !function.arguments.contains(&count) {
            let want = function.arguments.start();
            return Err(format!("wrong number of args for {name}: want {want} got {count}"));
        }
        if let Some(ends_with) = short_circuits_on(name) {
            // `and` and `or` short-circuit: once the result is known, the remaining arguments are
            // not evaluated.
            for argument in arguments {
                let value = self.operand(argument, dot)?;
                if value.is_true() == ends_with {
                    return Ok(value);
                }
                if last.is_none() && std::ptr::eq(argument, &arguments[arguments.len() - 1]) {
                    return Ok(value);
                }
            }
            return Ok(last.unwrap_or(Value::Missing));
        }
        let mut values = self.values(arguments, dot)?;
        values.extend(last);
        let failed = |cause: String| format!("error calling {name}: {cause}");
        if !RESULT_FUNCTIONS.contains(&name) {
            check_total_size(&values, MAX_FORMATTED_BYTES).map_err(failed)?;
        }
        self.step(if name == "query" { QUERY_STEPS } else { 0 })?;
        match (function.call)(self.data, &values).map_err(failed)? {
            Value::Text(text) if text.len() > MAX_LENGTH => Err(failed(result_too_long())),
            result => self.count(result.size(), result),
        }
    }

    fn values(&mut self, operands: &[Operand], dot: &Value) -> ExecResult<Vec<Value>> {
        operands.iter().map(|operand| self.operand(operand, dot)).collect()
    }

    fn operand(&mut self, operand: &Operand, dot: &Value) -> ExecResult<Value> {
        let value = match operand {
            Operand::Dot => Ok(dot.clone()),
            Operand::Nil => Ok(Value::Missing),
            Operand::Value(value) => Ok(value.clone()),
            Operand::Variable(name) => {
                let variable = self.variables.iter().rev().find(|(existing, _)| existing == name);
                variable.map(|(_, value)| value.clone()).ok_or_else(|| format!("undefined {name}"))
            }
            Operand::Function(function) => self.call(function, &[], dot, None),
            Operand::Pipeline(pipeline) => {
                let scope_len = self.variables.len();
                let value = self.pipeline(pipeline, dot);
                self.variables.truncate(scope_len);
                value
            }
            Operand::Fields(base, names) => {
                let base = self.operand(base, dot)?;
                fields(base, names, &[])
            }
        }?;
        self.count_copy(value)
    }
}

/// Checks that the total size of `values` is at most `limit`.
pub(crate) fn check_total_size(values: &[Value], limit: usize) -> ExecResult<()> {
    let mut total = 0;
    for value in values {
        total += value.size();
        if total > limit {
            return Err(format!("the values exceed {limit} bytes"));
        }
    }
    Ok(())
}

pub(crate) fn result_too_long() -> String {
    format!("the result exceeds {MAX_LENGTH} bytes")
}

/// Resolves a chain of field accesses. The last name may be a method, which receives `arguments`.
fn fields(base: Value, names: &[String], arguments: &[Value]) -> ExecResult<Value> {
    let mut value = base;
    for (i, name) in names.iter().enumerate() {
        let is_last = i + 1 == names.len();
        value = value.field(name, if is_last { arguments } else { &[] })?;
    }
    Ok(value)
}
