//! The schema of the kind `Route`. A new field has no `default`, which would change the generation
//! of existing Routes.

use kelson_model::route::ROUTE;
use kelson_model::route_validation::REDIRECT_STATUSES;
use serde_json::{Value, json};

/// The JSON Schema of a Route.
pub(crate) fn route_schema() -> Value {
    let name = |description: &str| formatted(description, "name");
    let flag = |description: &str| json!({"description": description, "type": "boolean", "default": false});
    let service = name("A workload of any kind in the Route's namespace.");
    let port = json!({"description": "The name of one of its TCP ports.", "type": "string", "format": "port-name"});
    let backend = json!({
        "type": "object", "additionalProperties": false, "required": ["service", "port"],
        "properties": {
            "service": service,
            "port": port,
            "weight": {"description": "Its relative share of requests.", "type": "integer", "minimum": 0, "maximum": 10_000, "default": 1},
        },
    });
    let backends = json!({"description": "Several weighted services, in place of `service` and `port`.", "type": "array", "minItems": 1, "maxItems": 16, "items": backend});
    let subset = name("Uses only this subset of each service, such as a Stateful's primary.");
    let listener = json!({
        "listen": number("The port on the ingress nodes.", 65_535),
        "service": service,
        "port": port,
        "backends": backends,
        "subset": subset,
        "proxyProtocol": {"description": "Send the client's address in a PROXY protocol header.", "type": "string", "enum": ["v1", "v2"]},
    });
    let listener = object("A TCP port and its backends.", &["listen"], listener);
    let rule = json!({
        "type": "object", "additionalProperties": false,
        "properties": {
            "path": {"description": "A prefix of whole path segments, or an exact path.", "type": "string", "maxLength": 1024, "default": "/"},
            "service": service,
            "port": port,
            "backends": backends,
            "subset": subset,
            "stripPrefix": flag("Remove `path` before forwarding."),
            "protocol": {"description": "The protocol to the tasks. auto uses HTTP/2 for gRPC, and otherwise HTTP/1.1.", "type": "string", "enum": ["auto", "http1", "http2"], "default": "auto"},
            "timeout": {"description": "The longest wait for response headers, or for the next part of an upload. The default does not apply to gRPC.", "type": "string", "format": "duration", "default": "1m"},
            "pathType": {"description": "How `path` matches. Default: prefix.", "type": "string", "enum": ["prefix", "exact"]},
            "methods": list("Match only these methods.", 16),
            "headers": headers("Match only requests that have all of these values."),
            "redirect": redirect(),
            "rewrite": rewrite(),
            "requestHeaders": header_changes("Changes the request's headers."),
            "responseHeaders": header_changes("Changes the response's headers."),
            "access": access("Overrides the Route's `access`, field by field."),
            "sticky": sticky(),
            "backendTls": backend_tls(),
        },
    });
    json!({
        "title": ROUTE,
        "description": "Forwards HTTP requests or TCP connections from ingress nodes to services.",
        "type": "object", "additionalProperties": false,
        "if": {"required": ["tcp"]}, "else": {"required": ["hosts", "rules"]},
        "properties": {
            "hosts": {
                "description": "Exact names, `*.example.com` for one label, or `*` for all other hosts.",
                "type": "array", "minItems": 1, "maxItems": 100, "uniqueItems": true,
                "items": {"type": "string", "maxLength": 253},
            },
            "rules": {"description": "The most specific matching rule applies.", "type": "array", "minItems": 1, "maxItems": 100, "items": rule},
            "tcp": {"description": "TCP listeners, in place of `hosts` and `rules`.", "type": "array", "minItems": 1, "maxItems": 32, "items": listener},
            "access": access("Restricts all rules or TCP listeners."),
            "ingressPool": name("The AgentPool whose ingress nodes serve the Route. Default: all ingress nodes."),
            "tls": {
                "description": "Serves the hosts over HTTPS.",
                "type": "object", "additionalProperties": false,
                "properties": {
                    "secretRef": name("A secret with the certificate chain and the private key in PEM."),
                    "digest": {"description": "The sha256 of the secret's file; filled in from the commit.", "type": "string", "format": "digest"},
                    "acme": flag("Order and renew the certificate by ACME, in place of `secretRef`."),
                    "allowHttp": flag("Forward plain HTTP instead of redirecting it to HTTPS."),
                },
            },
        },
    })
}

fn object(description: &str, required: &[&str], properties: Value) -> Value {
    let mut schema =
        json!({"description": description, "type": "object", "additionalProperties": false});
    if let Some(fields) = schema.as_object_mut() {
        fields.insert("properties".to_owned(), properties);
        fields.extend((!required.is_empty()).then(|| ("required".to_owned(), json!(required))));
    }
    schema
}

fn text(description: &str) -> Value {
    json!({"description": description, "type": "string", "minLength": 1, "maxLength": 1024})
}

fn formatted(description: &str, format: &str) -> Value {
    json!({"description": description, "type": "string", "format": format})
}

fn number(description: &str, maximum: u32) -> Value {
    json!({"description": description, "type": "integer", "minimum": 1, "maximum": maximum})
}

fn list(description: &str, most: u32) -> Value {
    json!({"description": description, "type": "array", "minItems": 1, "maxItems": most, "items": {"type": "string", "maxLength": 256}})
}

fn headers(description: &str) -> Value {
    json!({"description": description, "type": "object", "maxProperties": 32, "additionalProperties": {"type": "string", "maxLength": 4096}})
}

fn header_changes(description: &str) -> Value {
    let fields = json!({
        "set": headers("Headers that replace existing values."),
        "add": headers("Headers that are added to existing values."),
        "remove": list("The names of headers to delete.", 32),
    });
    object(description, &[], fields)
}

fn redirect() -> Value {
    let fields = json!({
        "scheme": {"description": "The new scheme.", "type": "string", "enum": ["http", "https"]},
        "host": text("The new host."),
        "port": number("Default: that of `scheme` if it is set, and otherwise the request's.", 65_535),
        "path": text("Replaces the whole path."),
        "prefix": text("Replaces the matched prefix."),
        "status": {"description": "Default: 302.", "type": "integer", "enum": REDIRECT_STATUSES},
    });
    object(
        "Redirects instead of forwarding. Omitted parts and the query are kept.",
        &[],
        fields,
    )
}

fn rewrite() -> Value {
    let fields = json!({
        "host": text("Replaces the Host header."),
        "path": text("Replaces the whole path."),
        "prefix": text("Replaces the matched prefix."),
    });
    object(
        "Changes the request's target before forwarding.",
        &[],
        fields,
    )
}

fn sticky() -> Value {
    let fields = json!({
        "cookie": text("The cookie's name. Default: derived from the backends."),
        "maxAge": formatted("The cookie's lifetime. Default: the browser session.", "duration"),
    });
    object("Keeps a client on one task by a cookie.", &[], fields)
}

fn backend_tls() -> Value {
    let fields = json!({
        "serverName": text("The name in their certificates. Default: the service's DNS name."),
        "ca": {"description": "Trusted certificates in PEM. Default: the CAs of the ingress node.", "type": "string", "maxLength": 32_768},
        "insecureSkipVerify": {"description": "Accept any certificate.", "type": "boolean"},
    });
    object("Connects to the tasks with TLS.", &[], fields)
}

fn access(description: &str) -> Value {
    let rate = json!({
        "requests": number("Requests or TCP connections in each period.", 1_000_000),
        "per": formatted("The period. Default: 1s.", "duration"),
        "burst": number("How many can arrive at once. Default: `requests`.", 10_000_000),
    });
    let basic = json!({
        "secretRef": formatted("A secret with an htpasswd file.", "name"),
        "digest": formatted("The sha256 of the secret's file; filled in from the commit.", "digest"),
        "realm": text("Default: Restricted."),
    });
    let forward = json!({
        "service": formatted("A workload in the Route's namespace.", "name"),
        "port": formatted("The name of one of its TCP ports.", "port-name"),
        "path": text("Its path and query. Default: /."),
        "url": text("An http or https URL, in place of `service`, `port` and `path`."),
        "copyHeaders": list("Headers to copy from its response to the request.", 32),
        "signIn": text("The URL or path to redirect to after status 401."),
    });
    let fields = json!({
        "inherit": {"description": "In a rule, false ignores the Route's `access`.", "type": "boolean"},
        "sourceRanges": list("The addresses or CIDR ranges of the allowed clients.", 1000),
        "denySourceRanges": list("Clients to reject, even within `sourceRanges`.", 1000),
        "rateLimit": object("A limit for each client address and ingress node.", &["requests"], rate),
        "maxConcurrent": number("Open requests or TCP connections for each client address and ingress node.", 1_000_000),
        "maxBodySize": formatted("The largest request body.", "bytes"),
        "basicAuth": object("Requires a user and password.", &["secretRef"], basic),
        "forwardAuth": object("Asks a service whether to allow each request.", &[], forward),
    });
    object(description, &[], fields)
}
