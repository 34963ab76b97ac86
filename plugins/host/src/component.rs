//! Checks a component's header, imports and exports, and links it for instantiation.

use std::sync::Arc;

use kelson_model::feature::Feature;
use kelson_model::framework::{Description, Limits};
use kelson_scheduler_api::{ComponentLoadError, SharedBytes, UnsupportedImport};
use parking_lot::{Mutex, MutexGuard};
use wasmtime::Engine;
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{Component, HasSelf, Linker};

use crate::bindings::{Framework, FrameworkPre};
use crate::instance::Instance;
use crate::limits;
use crate::sandbox::Sandbox;
use crate::text;
use crate::unsandboxed::Native;

/// The interfaces that the sandbox provides, without their version.
const ALLOWED_IMPORTS: [&str; 6] = [
    "kelson:scheduler/tables",
    "kelson:scheduler/outcome",
    "kelson:scheduler/state",
    "kelson:scheduler/clock",
    "kelson:scheduler/limits",
    "kelson:scheduler/log",
];

const SLOT_PLAN: &str = "tables.slot-plan";

/// The functions that an older member lacks, and the feature from which every member has them.
const GATED_IMPORTS: [(&str, Feature); 5] = [
    (SLOT_PLAN, Feature::HostPlanning),
    ("tables.slot-status", Feature::HostPlanning),
    ("tables.pages", Feature::HostPlanning),
    ("outcome.add-demand", Feature::HostPlanning),
    ("outcome.sync-demand", Feature::HostPlanning),
];

/// The functions that a cluster of this version does not support.
pub(crate) fn unsupported_in(cluster_version: u32) -> impl Iterator<Item = UnsupportedImport> {
    let gated = GATED_IMPORTS.into_iter();
    gated
        .filter(move |(_, feature)| !feature.is_in(cluster_version))
        .map(|(function, feature)| UnsupportedImport { function, feature })
}

/// Linked code from which instances are created.
pub(crate) enum Code {
    Component {
        pre: FrameworkPre<Sandbox>,
        /// Its imports among [`GATED_IMPORTS`].
        gated_imports: Vec<&'static str>,
    },
    Native(Arc<dyn Native>),
}

impl Code {
    /// Whether it can call `tables.slot-plan`.
    pub(crate) fn plans_slots(&self) -> bool {
        self.imports(SLOT_PLAN)
    }

    /// Whether it can call one of [`GATED_IMPORTS`].
    pub(crate) fn imports(&self, function: &'static str) -> bool {
        match self {
            Self::Component { gated_imports, .. } => gated_imports.contains(&function),
            Self::Native(_) => true,
        }
    }
}

/// A linked scheduler and its description.
pub(crate) struct LoadedScheduler {
    pub(crate) code: Code,
    /// The limits for calls outside a turn.
    pub(crate) limits: Limits,
    pub(crate) description: Description,
    /// A pool of instances for validating specifications.
    pub(crate) validators: Mutex<Vec<Instance>>,
    /// Protects its entry in the compile cache from eviction.
    pub(crate) pin: Option<std::fs::File>,
}

/// How far a component is loaded.
#[derive(Default)]
pub(crate) enum Residence {
    #[default]
    Absent,
    /// It is compiled, and its code is in the cache.
    OnDisk {
        content: SharedBytes,
        limits: Limits,
        description: Description,
        _pin: std::fs::File,
    },
    InMemory(Arc<LoadedScheduler>),
}

impl LoadedScheduler {
    /// The idle validation instances.
    pub(crate) fn validators(&self) -> MutexGuard<'_, Vec<Instance>> {
        self.validators.lock()
    }
}

/// Checks a component's size and header before it is compiled.
pub(crate) fn check_header(content: &[u8]) -> Result<(), ComponentLoadError> {
    if content.len() > limits::COMPONENT_BYTES {
        return Err(ComponentLoadError::NotAComponent(format!(
            "it has {} bytes, more than {}",
            content.len(),
            limits::COMPONENT_BYTES
        )));
    }
    // The magic number, the version, and the layer: 0 is a core module, 1 a component.
    match content.get(..8) {
        Some([0, b'a', b's', b'm', _, _, 1, 0]) => Ok(()),
        Some([0, b'a', b's', b'm', _, _, 0, 0]) => Err(ComponentLoadError::NotAComponent(
            "it is a core module; wrap it as a component".to_owned(),
        )),
        _ => Err(ComponentLoadError::NotAComponent(
            "it does not start with a component header".to_owned(),
        )),
    }
}

/// Links a component against the sandbox's imports only.
pub(crate) fn link(engine: &Engine, component: &Component) -> Result<Code, ComponentLoadError> {
    check_imports(engine, component)?;
    check_api(component)?;
    let forbidden = |error: wasmtime::Error| ComponentLoadError::ForbiddenImport(explain(&error));
    let mut linker: Linker<Sandbox> = Linker::new(engine);
    Framework::add_to_linker::<_, HasSelf<_>>(&mut linker, |sandbox| sandbox).map_err(forbidden)?;
    let pre = linker.instantiate_pre(component).map_err(forbidden)?;
    let pre = FrameworkPre::new(pre)
        .map_err(|error| ComponentLoadError::MissingExport(explain(&error)))?;
    let gated = GATED_IMPORTS.into_iter().map(|(function, _)| function);
    let gated_imports = gated
        .filter(|function| imports_function(engine, component, function))
        .collect();
    Ok(Code::Component { pre, gated_imports })
}

/// Whether it imports a function such as `tables.tasks`. Linking has checked the interface.
fn imports_function(engine: &Engine, component: &Component, function: &str) -> bool {
    let name = function.split_once('.').map_or(function, |(_, name)| name);
    let component_type = component.component_type();
    component_type.imports(engine).any(|(_, import)| {
        matches!(import.ty, ComponentItem::ComponentInstance(interface)
            if interface.get_export(engine, name).is_some())
    })
}

/// Rejects a component of the first scheduler API, which exports `describe` instead of `ask`.
/// Supported components can name the same version, so only the export identifies it.
fn check_api(component: &Component) -> Result<(), ComponentLoadError> {
    let scheduler = component.get_export_index(None, "kelson:scheduler/scheduler@0.1.0");
    match scheduler.and_then(|it| component.get_export_index(Some(&it), "describe")) {
        Some(_) => Err(ComponentLoadError::MissingExport(
            "it was built for a scheduler API that is no longer supported; rebuild it with the \
             current SDK"
                .to_owned(),
        )),
        None => Ok(()),
    }
}

fn check_imports(engine: &Engine, component: &Component) -> Result<(), ComponentLoadError> {
    let component_type = component.component_type();
    for (name, import) in component_type.imports(engine) {
        // Types shared by exports may be imported on their own. They grant no capability.
        let is_type = matches!(import.ty, ComponentItem::Type(_));
        let interface = name
            .split_once('@')
            .map_or(name, |(interface, _)| interface);
        if !is_type && !ALLOWED_IMPORTS.contains(&interface) {
            return Err(ComponentLoadError::ForbiddenImport(text::message(
                name,
                limits::MESSAGE_BYTES,
            )));
        }
    }
    Ok(())
}

fn explain(error: &wasmtime::Error) -> String {
    text::message(&format!("{error:#}"), limits::MESSAGE_BYTES)
}
