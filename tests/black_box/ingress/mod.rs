//! Routes on real clusters, with curl and OpenSSL as clients.

mod acme;
mod routes;
mod support;
