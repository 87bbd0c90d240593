//! The JSON that clients send.
//!
//! Each object is a struct with the fields of all its types, because serde buffers a tagged enum before it reads it.

use std::collections::HashMap;

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use slimcluster_script::{begins_with, split};

use super::error::SqlError;
use super::limits::STEPS_MAX;
use crate::ffi::{Cell, Prepared};

/// The clients send blobs with and without padding, and some of them accept none.
pub(super) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_encode_padding(false).with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Endpoint {
    Pipeline2,
    Pipeline3,
    /// One batch, whose results are lines of JSON.
    Cursor,
}

#[derive(Deserialize)]
pub(super) struct Pipeline {
    pub baton: Option<String>,
    pub requests: Vec<Request>,
}

#[derive(Deserialize)]
struct Cursor {
    baton: Option<String>,
    batch: Batch,
}

#[derive(Deserialize)]
pub(super) struct Request {
    #[serde(rename = "type")]
    pub kind: RequestKind,
    pub stmt: Option<Box<Statement>>,
    pub batch: Option<Batch>,
    pub sql: Option<String>,
    pub sql_id: Option<i32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RequestKind {
    Execute,
    Batch,
    Sequence,
    Describe,
    StoreSql,
    CloseSql,
    GetAutocommit,
    Close,
}

#[derive(Deserialize)]
pub(super) struct Batch {
    pub steps: Vec<Step>,
}

#[derive(Deserialize)]
pub(super) struct Step {
    pub condition: Option<Condition>,
    pub stmt: Statement,
}

#[derive(Deserialize)]
pub(super) struct Condition {
    #[serde(rename = "type")]
    pub kind: ConditionKind,
    pub step: Option<u32>,
    pub cond: Option<Box<Condition>>,
    pub conds: Option<Vec<Condition>>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ConditionKind {
    Ok,
    Error,
    Not,
    And,
    Or,
    IsAutocommit,
}

#[derive(Default, Deserialize)]
pub(super) struct Statement {
    pub sql: Option<String>,
    pub sql_id: Option<i32>,
    args: Option<Vec<Value>>,
    named_args: Option<Vec<NamedArgument>>,
    pub want_rows: Option<bool>,
}

#[derive(Deserialize)]
struct NamedArgument {
    name: String,
    value: Value,
}

#[derive(Deserialize)]
#[serde(try_from = "TaggedValue")]
enum Value {
    Null,
    Integer(i64),
    Float(f64),
    Text(String),
    Blob(Vec<u8>),
}

#[derive(Deserialize)]
struct TaggedValue {
    #[serde(rename = "type")]
    kind: ValueKind,
    /// serde_json would round some floats.
    value: Option<Box<RawValue>>,
    base64: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum ValueKind {
    Null,
    Integer,
    Float,
    Text,
    Blob,
}

impl Pipeline {
    pub fn parse(endpoint: Endpoint, body: &[u8]) -> Result<Self, SqlError> {
        let parsed = match endpoint {
            Endpoint::Cursor => serde_json::from_slice(body).map(|Cursor { baton, batch }| Pipeline {
                baton,
                requests: vec![Request {
                    kind: RequestKind::Batch,
                    stmt: None,
                    batch: Some(batch),
                    sql: None,
                    sql_id: None,
                }],
            }),
            _ => serde_json::from_slice(body),
        };
        let pipeline =
            parsed.map_err(|error| SqlError::protocol(format!("the body is no request of Hrana: {error}")))?;
        let steps: usize = pipeline.requests.iter().map(|request| request.steps().len().max(1)).sum();
        if steps > STEPS_MAX {
            return Err(SqlError::too_big(format!(
                "the request has {steps} steps: send at most {STEPS_MAX} at a time"
            )));
        }
        Ok(pipeline)
    }

    pub fn closes_stream(&self) -> bool {
        self.requests.iter().any(|request| request.kind == RequestKind::Close)
    }

    /// A guess from the first words of the statements. It decides only how fast the pipeline runs.
    pub fn may_write(&self) -> bool {
        // A transaction that stays open may write later.
        let readers =
            if self.closes_stream() { "select values explain begin commit rollback" } else { "select values explain" };
        let writes = |sql: &str| !begins_with(sql, &[readers]);
        self.requests.iter().any(|request| {
            let statements = request.stmt.as_deref().into_iter().chain(request.steps().iter().map(|step| &step.stmt));
            match (request.kind, request.sql.as_deref()) {
                (RequestKind::Sequence | RequestKind::StoreSql, Some(text)) => split(text).any(|it| writes(it.sql)),
                _ => statements.filter_map(|statement| statement.sql.as_deref()).any(writes),
            }
        })
    }
}

impl Request {
    fn steps(&self) -> &[Step] {
        self.batch.as_ref().map_or(&[], |batch| &batch.steps)
    }
}

impl Statement {
    pub fn without_rows() -> Self {
        Statement { want_rows: Some(false), ..Statement::default() }
    }

    /// The value of each parameter. A name may lack its sign, and takes precedence over a position.
    pub fn arguments(&self, compiled: &Prepared<'_>) -> Result<Vec<Cell<'_>>, SqlError> {
        let invalid = |reason: String| SqlError::new("ARGS_INVALID", reason);
        let (count, positional) = (compiled.parameter_count(), self.args.as_deref().unwrap_or_default());
        if positional.len() > count {
            return Err(invalid(format!("the statement has {count} parameters, and gets {} values", positional.len())));
        }
        let mut named: HashMap<_, _> =
            self.named_args.iter().flatten().map(|it| (&*it.name, (&it.value, false))).collect();
        let value_of = |place| {
            let name = compiled.parameter_name(place);
            let key = name.and_then(|name| [name, name.get(1..)?].into_iter().find(|key| named.contains_key(key)));
            if let Some((value, is_used)) = key.and_then(|key| named.get_mut(key)) {
                *is_used = true;
                return Ok(value.cell());
            }
            let missing = || invalid(format!("parameter {} has no value: {}", place + 1, name.unwrap_or("?")));
            positional.get(place).map(Value::cell).ok_or_else(missing)
        };
        let cells = (0..count).map(value_of).collect::<Result<_, _>>()?;
        match named.iter().find(|(_, (_, is_used))| !is_used) {
            Some((name, _)) => Err(invalid(format!("the statement has no parameter {name:?}: remove that value"))),
            None => Ok(cells),
        }
    }
}

impl Value {
    fn cell(&self) -> Cell<'_> {
        match self {
            Value::Null => Cell::Null,
            Value::Integer(number) => Cell::Integer(*number),
            Value::Float(number) => Cell::Real(*number),
            Value::Text(text) => Cell::Text(text.as_bytes()),
            Value::Blob(bytes) => Cell::Blob(bytes),
        }
    }
}

impl TryFrom<TaggedValue> for Value {
    type Error = String;

    fn try_from(TaggedValue { kind, value, base64 }: TaggedValue) -> Result<Self, String> {
        let raw = value.as_deref().map_or("null", RawValue::get);
        let (value, expected) = match kind {
            ValueKind::Null => return Ok(Value::Null),
            ValueKind::Integer => (raw.trim_matches('"').parse().ok().map(Value::Integer), "an integer of 64 bits"),
            ValueKind::Float => (raw.parse().ok().map(Value::Float), "a number"),
            ValueKind::Text => (serde_json::from_str(raw).ok().map(Value::Text), "a string of Unicode"),
            ValueKind::Blob => {
                let bytes = base64.and_then(|text| BASE64.decode(text).ok());
                return bytes.map(Value::Blob).ok_or_else(|| "a blob needs its bytes in the field `base64`".to_owned());
            }
        };
        value.ok_or_else(|| format!("the value {raw:.40} is not {expected}"))
    }
}
