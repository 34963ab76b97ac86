//! The description of one method of one route.

use kelson_model::view::ErrorReport;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

/// The content of a request or a response.
#[derive(Clone, Copy)]
pub(crate) enum Content {
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// Content of this media type, without a schema.
    Raw(&'static str),
    Empty,
}

/// The JSON encoding of `T`.
pub(crate) fn json<T: JsonSchema>() -> Content {
    Content::Json(SchemaGenerator::subschema_for::<T>)
}

impl Content {
    fn describe(self, generator: &mut SchemaGenerator) -> Value {
        match self {
            Self::Json(schema) => json!({"application/json": {"schema": schema(generator)}}),
            Self::Raw(media_type) => json!({media_type: {}}),
            Self::Empty => json!({}),
        }
    }
}

/// The HTTP methods that the API uses.
#[derive(Clone, Copy)]
pub(crate) enum Method {
    Get,
    Post,
}

impl Method {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Post => "post",
        }
    }
}

pub(crate) struct Operation {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    summary: &'static str,
    parameters: Vec<&'static str>,
    body: Option<Content>,
    responses: Vec<(u16, &'static str, Content)>,
    is_public: bool,
}

/// A GET that returns `T`.
pub(crate) fn get<T: JsonSchema>(path: &'static str, summary: &'static str) -> Operation {
    Operation::new(Method::Get, path, summary).ok(json::<T>())
}

/// A POST that takes `B` and returns `T`.
pub(crate) fn post<B: JsonSchema, T: JsonSchema>(
    path: &'static str,
    summary: &'static str,
) -> Operation {
    Operation::new(Method::Post, path, summary)
        .body(json::<B>())
        .ok(json::<T>())
}

impl Operation {
    pub(crate) fn new(method: Method, path: &'static str, summary: &'static str) -> Self {
        Self {
            method,
            path,
            summary,
            parameters: Vec::new(),
            body: None,
            responses: Vec::new(),
            is_public: false,
        }
    }

    /// Adds query parameters, separated by spaces. Each is `NAME` for a string or `NAME:TYPE`,
    /// followed by `!` if it is required.
    pub(crate) fn query(mut self, parameters: &'static str) -> Self {
        self.parameters.extend(parameters.split_whitespace());
        self
    }

    /// Adds query parameters and those that select the consistency of a read.
    pub(crate) fn read(self, parameters: &'static str) -> Self {
        self.query(parameters)
            .query("stale:boolean lease:boolean min_index:integer")
    }

    /// Adds the parameters that all paged lists share.
    pub(crate) fn paged(self) -> Self {
        self.query("q sort offset:integer limit:integer")
    }

    pub(crate) fn body(mut self, content: Content) -> Self {
        self.body = Some(content);
        self
    }

    pub(crate) fn ok(self, content: Content) -> Self {
        self.response(200, "Success", content)
    }

    pub(crate) fn response(mut self, status: u16, meaning: &'static str, content: Content) -> Self {
        self.responses.push((status, meaning, content));
        self
    }

    /// Marks it as needing no authentication.
    pub(crate) fn public(mut self) -> Self {
        self.is_public = true;
        self
    }

    /// Returns the Operation Object, and registers its types with the generators.
    pub(crate) fn describe(
        &self,
        input: &mut SchemaGenerator,
        output: &mut SchemaGenerator,
    ) -> Value {
        let known = self.responses.iter();
        let responses: Map<String, Value> = known
            .map(|(status, meaning, content)| (status.to_string(), *meaning, *content))
            .chain([("default".to_owned(), "Error", json::<ErrorReport>())])
            .map(|(status, meaning, content)| {
                let content = content.describe(output);
                (status, json!({"description": meaning, "content": content}))
            })
            .collect();
        let name = self.path.trim_start_matches("/v1");
        let name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
        let parameters = self.parameters.iter().copied().map(parameter).collect();
        let body = self
            .body
            .map(|it| json!({"required": true, "content": it.describe(input)}));
        let fields = [
            (
                "operationId",
                Some(format!("{}{name}", self.method.name()).into()),
            ),
            ("summary", Some(self.summary.into())),
            ("parameters", Some(parameters)),
            ("requestBody", body),
            ("responses", Some(responses.into())),
            ("security", self.is_public.then(|| json!([]))),
        ];
        fields
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .collect()
    }
}

fn parameter(declared: &str) -> Value {
    let typed = declared.trim_end_matches('!');
    let (name, json_type) = typed.split_once(':').unwrap_or((typed, "string"));
    let required = declared.ends_with('!');
    json!({"name": name, "in": "query", "required": required, "schema": {"type": json_type}})
}
