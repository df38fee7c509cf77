//! The syntax tree of a template.

use crate::functions::Function;
use crate::value::Value;

/// Literal text or an action.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    Text(String),
    /// A pipeline whose value is printed, unless the pipeline sets variables.
    Print(Pipeline),
    /// An `if` or `with`, followed by its `else if` and `else with` branches.
    Choice {
        branches: Vec<Branch>,
        otherwise: Vec<Node>,
    },
    Range {
        branch: Branch,
        otherwise: Vec<Node>,
    },
    Template {
        name: String,
        data: Option<Pipeline>,
    },
    Break,
    Continue,
}

/// The condition and body of an `if`, `with` or `range`.
#[derive(Clone, Debug)]
pub(crate) struct Branch {
    pub(crate) pipeline: Pipeline,
    pub(crate) then: Vec<Node>,
    /// Whether `.` is the value of the pipeline in the body, as in `with`.
    pub(crate) sets_dot: bool,
}

/// A pipeline such as `$x := a b | c`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pipeline {
    /// The variables that receive the pipeline's value.
    pub(crate) variables: Vec<String>,
    /// Whether the variables are assigned (`=`) rather than declared (`:=`).
    pub(crate) assigns: bool,
    pub(crate) commands: Vec<Command>,
}

/// A value, or a call with its arguments.
#[derive(Clone, Debug)]
pub(crate) struct Command {
    pub(crate) operand: Operand,
    pub(crate) arguments: Vec<Operand>,
}

#[derive(Clone, Debug)]
pub(crate) enum Operand {
    Dot,
    Nil,
    Value(Value),
    Variable(String),
    Function(&'static Function),
    Pipeline(Box<Pipeline>),
    /// A chain of field accesses, such as `x.A.B`.
    Fields(Box<Operand>, Vec<String>),
}

impl Node {
    pub(crate) fn has_queries(&self) -> bool {
        match self {
            Self::Text(_) | Self::Break | Self::Continue => false,
            Self::Print(pipeline) => pipeline.has_queries(),
            Self::Choice { branches, otherwise } => {
                branches.iter().any(Branch::has_queries) || otherwise.iter().any(Self::has_queries)
            }
            Self::Range { branch, otherwise } => {
                branch.has_queries() || otherwise.iter().any(Self::has_queries)
            }
            Self::Template { data, .. } => data.as_ref().is_some_and(Pipeline::has_queries),
        }
    }
}

impl Branch {
    fn has_queries(&self) -> bool {
        self.pipeline.has_queries() || self.then.iter().any(Node::has_queries)
    }
}

impl Pipeline {
    fn has_queries(&self) -> bool {
        let operands =
            |c: &Command| std::iter::once(&c.operand).chain(&c.arguments).any(Operand::has_queries);
        self.commands.iter().any(operands)
    }
}

impl Operand {
    fn has_queries(&self) -> bool {
        match self {
            Self::Function(function) => function.name == "query",
            Self::Pipeline(pipeline) => pipeline.has_queries(),
            Self::Fields(base, _) => base.has_queries(),
            Self::Dot | Self::Nil | Self::Value(_) | Self::Variable(_) => false,
        }
    }
}
