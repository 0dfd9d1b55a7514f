//! Generates `docs/reference/openapi.json` from the routes and their types.

use std::borrow::Cow;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

use crate::call::{AdminErrorBody, AdminRouteSpec, RawBody};
use crate::routes;

const INTRODUCTION: &str = "Sign requests with Signature Version 4 for the service `s3`, in the `Authorization` header. \
    `x-action` is the policy action that allows an admin route; without one, only root may use it, as with `force`. \
    The history and grants routes are authorized against the bucket. Sizes are in bytes, and times in RFC 3339 format. \
    Later releases may add fields to responses.";

/// How objects are split into chunks and compressed.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub struct StorageRule {
    /// `fixed` or `content`.
    dedup: String,
    average_chunk: u64,
    /// `off` or `zstd`.
    compression: String,
}

/// The rule for the keys with this prefix and suffix. A null setting is inherited.
#[derive(Default, JsonSchema, serde::Serialize)]
#[serde(default)]
pub struct BucketRule {
    prefix: String,
    suffix: String,
    dedup: Option<String>,
    average_chunk: Option<u64>,
    compression: Option<String>,
}

impl JsonSchema for RawBody {
    fn schema_name() -> Cow<'static, str> {
        "Raw".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({})
    }
}

pub struct OpenApiDocument {
    paths: Value,
    responses: SchemaGenerator,
}

fn content_schema<T: JsonSchema>(generator: &mut SchemaGenerator) -> Value {
    match &*T::schema_name() {
        "Raw" => json!({ "*/*": {} }),
        _ => json!({ "application/json": { "schema": generator.subschema_for::<T>() } }),
    }
}

impl OpenApiDocument {
    /// Adds an operation whose response is an `R`, and returns it.
    pub fn add_operation<R: JsonSchema>(&mut self, route: &AdminRouteSpec, name: &str, doc: &[&str]) -> &mut Value {
        let parameter = |name: &str, location: &str| json!({ "name": name, "in": location, "required": location == "path", "schema": { "type": "string" } });
        let in_path = route.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
        let in_query = route.query.iter().map(|name| parameter(name, "query"));
        let parameters: Vec<Value> = in_path.map(|name| parameter(name, "path")).chain(in_query).collect();
        let mut responses = match &*R::schema_name() {
            "null" => json!({ "204": { "description": "Done." } }),
            _ => json!({ "200": { "description": "Done.", "content": content_schema::<R>(&mut self.responses) } }),
        };
        responses["default"] = json!({ "$ref": "#/components/responses/Error" });
        let operation = &mut self.paths[format!("/_cairn/{}", route.path)][route.method.to_lowercase()];
        *operation = json!({ "operationId": name, "description": doc.concat().trim(), "parameters": parameters, "responses": responses });
        if !route.action.is_empty() {
            operation["x-action"] = route.action.into();
        }
        operation
    }
}

pub fn set_body<T: JsonSchema>(operation: &mut Value) {
    let mut generator = SchemaSettings::draft2020_12().with(|it| it.inline_subschemas = true).into_generator();
    operation["requestBody"] = json!({ "required": true, "content": content_schema::<T>(&mut generator) });
}

#[test]
fn the_openapi_document_matches_the_types() {
    let settings = SchemaSettings::draft2020_12().with(|it| it.definitions_path = "/components/schemas".into());
    let mut document = OpenApiDocument { paths: json!({}), responses: settings.for_serialize().into_generator() };
    routes::describe(&mut document);
    let error =
        json!({ "description": "An error.", "content": content_schema::<AdminErrorBody>(&mut document.responses) });
    let generated = json!({
        "openapi": "3.1.0",
        "info": { "title": "Cairn's admin, history and grants APIs", "version": "1", "description": INTRODUCTION },
        "paths": document.paths,
        "components": { "schemas": document.responses.take_definitions(true), "responses": { "Error": error } },
    });
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/openapi.json");
    let generated = format!("{generated:#}\n");
    if std::env::var_os("CAIRN_WRITE_DOCS").is_some() {
        std::fs::write(path, &generated).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == generated,
        "run `CAIRN_WRITE_DOCS=1 make test-rust TEST=openapi`"
    );
}
