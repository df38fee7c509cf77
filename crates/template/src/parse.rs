//! The template parser.

use std::collections::HashMap;

use crate::Template;
use crate::functions::{FUNCTIONS, Function};
use crate::scan::Scanner;
use crate::tree::{Branch, Command, Node, Operand, Pipeline};
use crate::value::Value;

/// Maximum nesting depth of actions and parentheses.
const MAX_DEPTH: usize = 64;
/// The predefined variables, and the fields of the alert that they refer to.
pub(crate) const PREDEFINED_VARIABLES: [(&str, &str); 4] = [
    ("$labels", "Labels"),
    ("$externalLabels", "ExternalLabels"),
    ("$externalURL", "ExternalURL"),
    ("$value", "Value"),
];

type ParseResult<T> = Result<T, String>;

struct Parser<'a> {
    scan: Scanner<'a>,
    /// The variables that are in scope.
    variables: Vec<String>,
    named: HashMap<String, Vec<Node>>,
    depth: usize,
    loops: usize,
}

/// The token that ended a list of nodes.
enum End {
    Eof,
    /// An `end` action.
    Block,
    /// An `else` action. The scanner is positioned after the keyword.
    Else,
}

pub(crate) fn parse(text: &str) -> ParseResult<Template> {
    let variables = std::iter::once("$").chain(PREDEFINED_VARIABLES.map(|(name, _)| name));
    let variables = variables.map(str::to_owned).collect();
    let scan = Scanner { rest: text };
    let mut parser = Parser { scan, variables, named: HashMap::new(), depth: 0, loops: 0 };
    match parser.nodes()? {
        (main, End::Eof) => Ok(Template { main, named: parser.named }),
        (_, End::Block) => Err("unexpected {{end}}".to_owned()),
        (_, End::Else) => Err("unexpected {{else}}".to_owned()),
    }
}

impl Parser<'_> {
    fn enter_nested(&mut self) -> ParseResult<()> {
        self.depth += 1;
        match self.depth > MAX_DEPTH {
            true => Err(format!("exceeded maximum nesting depth ({MAX_DEPTH})")),
            false => Ok(()),
        }
    }

    /// Parses nodes up to the end of the input or the next `end` or `else`.
    fn nodes(&mut self) -> ParseResult<(Vec<Node>, End)> {
        self.enter_nested()?;
        let mut nodes = Vec::new();
        let end = loop {
            let (text, rest) = match self.scan.rest.split_once("{{") {
                Some((text, rest)) => (text, Some(rest)),
                None => (self.scan.rest, None),
            };
            let trims = rest.is_some_and(|rest| {
                rest.strip_prefix('-').is_some_and(|rest| rest.starts_with([' ', '\t', '\r', '\n']))
            });
            let text = if trims { text.trim_end() } else { text };
            if !text.is_empty() {
                nodes.push(Node::Text(text.to_owned()));
            }
            let Some(rest) = rest else {
                self.scan.rest = "";
                break End::Eof;
            };
            self.scan.rest = if trims { &rest[1..] } else { rest };
            self.scan.spaces();
            if self.scan.eat("/*") {
                let (_, rest) = self.scan.rest.split_once("*/").ok_or("unclosed comment")?;
                self.scan.rest = rest;
                self.close()?;
                continue;
            }
            match self.action(&mut nodes)? {
                None => {}
                Some(end) => break end,
            }
        };
        self.depth -= 1;
        Ok((nodes, end))
    }

    /// Parses one action after its `{{`. Returns `Some` if the action ends the current list.
    fn action(&mut self, nodes: &mut Vec<Node>) -> ParseResult<Option<End>> {
        let before = self.scan.rest;
        let scope_len = self.variables.len();
        let node = match self.scan.name() {
            "end" => {
                self.close()?;
                return Ok(Some(End::Block));
            }
            "else" => return Ok(Some(End::Else)),
            word @ ("if" | "with") => {
                let (first, end) = self.branch(word == "with")?;
                let mut branches = vec![first];
                let otherwise = self.else_branches(end, &mut branches)?;
                Node::Choice { branches, otherwise }
            }
            "range" => {
                self.loops += 1;
                let (branch, end) = self.branch(false)?;
                let mut branches = Vec::new();
                let otherwise = self.else_branches(end, &mut branches)?;
                self.loops -= 1;
                Node::Range { branch, otherwise: vec![Node::Choice { branches, otherwise }] }
            }
            word @ ("break" | "continue") => {
                self.close()?;
                if self.loops == 0 {
                    return Err(format!("{{{{{word}}}}} outside {{{{range}}}}"));
                }
                if word == "break" { Node::Break } else { Node::Continue }
            }
            "template" => {
                let name = self.quoted_name()?;
                let data = if self.at_end() { None } else { Some(self.pipeline()?) };
                self.close()?;
                Node::Template { name, data }
            }
            "define" => {
                let name = self.quoted_name()?;
                self.close()?;
                self.define(name)?;
                return Ok(None);
            }
            "block" => {
                let name = self.quoted_name()?;
                let data = Some(self.pipeline()?);
                self.close()?;
                self.define(name.clone())?;
                Node::Template { name, data }
            }
            _ => {
                self.scan.rest = before;
                let pipeline = self.pipeline()?;
                self.close()?;
                nodes.push(Node::Print(pipeline));
                // Declared variables stay in scope until the list ends.
                return Ok(None);
            }
        };
        self.variables.truncate(scope_len);
        nodes.push(node);
        Ok(None)
    }

    /// Parses the condition and the body of an `if`, `with` or `range` after its keyword.
    fn branch(&mut self, sets_dot: bool) -> ParseResult<(Branch, End)> {
        let pipeline = self.pipeline()?;
        self.close()?;
        let (then, end) = self.body()?;
        Ok((Branch { pipeline, then, sets_dot }, end))
    }

    fn body(&mut self) -> ParseResult<(Vec<Node>, End)> {
        self.enter_nested()?;
        let body = self.nodes()?;
        self.depth -= 1;
        Ok(body)
    }

    /// Appends each `else if` and `else with` after `end` to `branches`, and returns the body of the
    /// final `else`. The branches share one `end` action, so they do not count as nested.
    fn else_branches(
        &mut self,
        mut end: End,
        branches: &mut Vec<Branch>,
    ) -> ParseResult<Vec<Node>> {
        loop {
            match end {
                End::Block => return Ok(Vec::new()),
                End::Eof => return Err("unexpected EOF".to_owned()),
                End::Else => {}
            }
            let spaced = self.scan.spaces();
            let before = self.scan.rest;
            let word = self.scan.name();
            if !spaced || !matches!(word, "if" | "with") {
                self.scan.rest = before;
                self.close()?;
                return match self.body()? {
                    (nodes, End::Block) => Ok(nodes),
                    (_, End::Else) => Err("unexpected {{else}}".to_owned()),
                    (_, End::Eof) => Err("unexpected EOF".to_owned()),
                };
            }
            let (branch, next) = self.branch(word == "with")?;
            branches.push(branch);
            end = next;
        }
    }

    fn define(&mut self, name: String) -> ParseResult<()> {
        let outside = std::mem::replace(&mut self.variables, vec!["$".to_owned()]);
        let loops = std::mem::take(&mut self.loops);
        let (nodes, End::Block) = self.nodes()? else {
            return Err("unexpected EOF".to_owned());
        };
        self.variables = outside;
        self.loops = loops;
        self.named.insert(name, nodes);
        Ok(())
    }

    fn quoted_name(&mut self) -> ParseResult<String> {
        self.scan.spaces();
        match self.scan.peek() {
            Some('"' | '`') => self.scan.string(),
            _ => Err("template name must be a quoted string".to_owned()),
        }
    }

    /// Skips whitespace and returns whether the action ends here.
    fn at_end(&mut self) -> bool {
        self.scan.spaces();
        self.scan.rest.starts_with("}}") || self.scan.rest.starts_with("-}}")
    }

    /// Consumes the braces that close an action.
    fn close(&mut self) -> ParseResult<()> {
        self.scan.spaces();
        if self.scan.eat("-}}") {
            self.scan.rest = self.scan.rest.trim_start();
            return Ok(());
        }
        if self.scan.eat("}}") {
            return Ok(());
        }
        match self.scan.peek() {
            None => Err("unclosed action".to_owned()),
            Some(c) => Err(format!("unexpected {:?} in operand", c.to_string())),
        }
    }

    fn pipeline(&mut self) -> ParseResult<Pipeline> {
        let mut pipeline = self.declaration()?;
        loop {
            self.scan.spaces();
            pipeline.commands.push(self.command()?);
            self.scan.spaces();
            if !self.scan.eat("|") {
                break;
            }
        }
        if !pipeline.assigns {
            self.variables.extend(pipeline.variables.iter().cloned());
        }
        Ok(pipeline)
    }

    /// Parses an optional `$a, $b :=` or `$a =` at the start of a pipeline.
    fn declaration(&mut self) -> ParseResult<Pipeline> {
        self.scan.spaces();
        let before = self.scan.rest;
        let mut variables = Vec::new();
        while self.scan.eat("$") {
            variables.push(format!("${}", self.scan.name()));
            self.scan.spaces();
            if !self.scan.eat(",") {
                break;
            }
            self.scan.spaces();
        }
        let declares = !variables.is_empty() && self.scan.eat(":=");
        let assigns = !declares && !variables.is_empty() && self.scan.eat("=");
        if !declares && !assigns {
            self.scan.rest = before;
            return Ok(Pipeline::default());
        }
        if let Some(unknown) = variables.iter().find(|v| assigns && !self.variables.contains(v)) {
            return Err(format!("undefined variable {unknown:?}"));
        }
        Ok(Pipeline { variables, assigns, commands: Vec::new() })
    }

    fn command(&mut self) -> ParseResult<Command> {
        let operand = self.operand()?;
        let mut arguments = Vec::new();
        while self.scan.spaces() && !self.at_end() && !self.scan.rest.starts_with(['|', ')']) {
            arguments.push(self.operand()?);
        }
        let calls = matches!(operand, Operand::Function(_) | Operand::Fields(..));
        if !calls && !arguments.is_empty() {
            return Err("can't give argument to non-function".to_owned());
        }
        Ok(Command { operand, arguments })
    }

    /// Parses one operand and any field accesses that follow it.
    fn operand(&mut self) -> ParseResult<Operand> {
        let operand = match self.scan.peek() {
            None => return Err("unclosed action".to_owned()),
            Some('(') => {
                self.scan.eat("(");
                self.enter_nested()?;
                let pipeline = self.pipeline()?;
                self.depth -= 1;
                self.scan.spaces();
                if !self.scan.eat(")") {
                    return Err("unclosed left paren".to_owned());
                }
                Operand::Pipeline(Box::new(pipeline))
            }
            Some('"' | '`') => Operand::Value(Value::Text(self.scan.string()?)),
            Some('\'') => Operand::Value(self.scan.quoted_character()?),
            Some('$') => {
                self.scan.eat("$");
                let name = format!("${}", self.scan.name());
                if !self.variables.contains(&name) {
                    return Err(format!("undefined variable {name:?}"));
                }
                Operand::Variable(name)
            }
            Some('.') if !self.scan.rest[1..].starts_with(|c: char| c.is_ascii_digit()) => {
                if self.scan.rest[1..].starts_with(|c: char| c.is_alphabetic() || c == '_') {
                    return self.fields(Operand::Dot);
                }
                self.scan.eat(".");
                Operand::Dot
            }
            Some(c) if c.is_ascii_digit() || matches!(c, '+' | '-' | '.') => {
                Operand::Value(self.scan.number()?)
            }
            Some(c) if c.is_alphabetic() || c == '_' => match self.scan.name() {
                "true" => Operand::Value(Value::Bool(true)),
                "false" => Operand::Value(Value::Bool(false)),
                "nil" => Operand::Nil,
                name => Operand::Function(
                    Function::named(&FUNCTIONS, name)
                        .ok_or_else(|| format!("function {name:?} not defined"))?,
                ),
            },
            Some(c) => return Err(format!("unexpected {:?} in operand", c.to_string())),
        };
        self.fields(operand)
    }

    fn fields(&mut self, base: Operand) -> ParseResult<Operand> {
        let mut names = Vec::new();
        while self.scan.eat(".") {
            match self.scan.name() {
                "" => return Err("unexpected <.> in operand".to_owned()),
                name => names.push(name.to_owned()),
            }
        }
        Ok(if names.is_empty() { base } else { Operand::Fields(Box::new(base), names) })
    }
}
