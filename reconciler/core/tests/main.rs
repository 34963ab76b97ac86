//! From manifests to plans and drift. One program, so that it is compiled and linked once.

mod autoscale;
mod drift;
mod effects;
mod fixing;
mod golden;
mod history;
mod imposed;
mod links;
mod loading;
mod namespaces;
mod planning;
mod release;
mod review;
mod routes;
mod schemas;
mod support;
mod volumes;
mod waiting;
