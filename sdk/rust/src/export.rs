//! The macro that makes a component out of a scheduler.

/// Exports a type that implements [`Scheduler`](crate::Scheduler) as the component's scheduler. Use
/// it once per crate.
///
/// The crate is a `cdylib` for `wasm32-unknown-unknown`, so it imports only the scheduler API. For
/// other targets the macro expands to nothing, which allows native tests.
#[macro_export]
macro_rules! export_scheduler {
    ($scheduler:ty) => {
        #[cfg(target_arch = "wasm32")]
        const _: () = {
            use $crate::__generated::exports::kelson::scheduler::scheduler as exported;

            std::thread_local! {
                static RUNNER: std::cell::RefCell<$crate::Runner<$scheduler>> = std::cell::RefCell::default();
            }

            struct Component;

            impl exported::Guest for Component {
                fn ask(question: String, arguments: String) -> Result<String, String> {
                    $crate::__report_panics();
                    RUNNER.with_borrow(|runner| runner.ask(&$crate::Imports, &question, &arguments))
                }
                fn restore() -> Result<(), String> {
                    $crate::__report_panics();
                    RUNNER.with_borrow_mut(|runner| runner.restore(&$crate::Imports))
                }
                fn turn(now: u64, seed: u64, turn_no: u64) -> Result<(), String> {
                    RUNNER.with_borrow_mut(|runner| runner.turn(&$crate::Imports, now, seed, turn_no))
                }
            }

            $crate::__generated::export_generated!(Component with_types_in $crate::__generated);
        };
    };
}

/// Makes a component of a [`Framework`](crate::Framework), and gives its scheduler a name for
/// native tests; once per crate.
#[macro_export]
macro_rules! export_framework {
    ($name:ident = $framework:expr) => {
        #[doc(hidden)]
        #[derive(Debug)]
        pub struct __Defined;

        impl $crate::Defined for __Defined {
            fn framework() -> $crate::Framework {
                $framework
            }
        }

        /// The scheduler of this crate's framework.
        pub type $name = $crate::Schedules<__Defined>;

        $crate::export_scheduler!($name);
    };
}
