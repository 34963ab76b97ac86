//! After the acts: a cluster to play with.

use std::time::Duration;

use anyhow::Result;

use super::stage::Stage;

/// Prints what to try, then relays the output of `kelson dev` until it exits. Ctrl-C stops this
/// process, and with it the cluster.
pub(crate) fn run_until_ended(stage: &mut Stage) -> Result<()> {
    let repo = stage.repo.path().display().to_string();
    let programs = kelson_testkit::programs::folder()?;
    println!(
        "\nThe cluster keeps running until Ctrl-C. Open {address}/ui/, or in another terminal:\n\n  export PATH={}:$PATH KELSON_ADDR={address}\n  cd {repo}\n  kelson status -A; kelson tasks -A; kelson drift -A\n  $EDITOR kelson/web.yaml && git commit -am 'my change'\n\nOutput of kelson dev:",
        programs.display(),
        address = stage.dev.address()
    );
    let mut shown = stage.dev.log_output().len();
    loop {
        let output = stage.dev.log_output();
        print!("{}", output.get(shown..).unwrap_or_default());
        shown = output.len();
        if let Some(status) = stage.dev.has_ended()? {
            println!("kelson dev has exited: {status}");
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}
