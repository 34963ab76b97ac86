//! Detects the node's NVIDIA GPUs.

use std::fs;
use std::path::Path;

/// The UUIDs of the driver's GPUs that have a device node; in a container that may be a subset.
/// Blocks, for seconds if they have not been used yet.
pub(crate) fn find_gpus() -> Vec<String> {
    let wake = |device: &Path| drop(fs::File::open(device));
    let driver = Path::new("/proc/driver/nvidia/gpus");
    scan_gpus(driver, Path::new("/dev"), wake)
}

/// The driver reports a GPU's UUID only after its device was opened, which `wake` does. A number is
/// never used instead: programs number GPUs differently, and a restarted agent would find the same
/// GPU under its UUID.
fn scan_gpus(driver: &Path, devices: &Path, wake: impl Fn(&Path)) -> Vec<String> {
    let entries = fs::read_dir(driver).into_iter().flatten().flatten();
    let read = |gpu: &Path| parse_gpu(&fs::read_to_string(gpu.join("information")).ok()?);
    let mut found = Vec::new();
    for gpu in entries.map(|entry| entry.path()) {
        let Some((minor, known)) = read(&gpu) else {
            continue;
        };
        let device = devices.join(format!("nvidia{minor}"));
        if !device.exists() {
            continue;
        }
        let id = known.or_else(|| {
            wake(&device);
            read(&gpu)?.1
        });
        match id {
            Some(id) => found.push((minor, id)),
            None => {
                let gpu = gpu.display();
                tracing::warn!(%gpu, "the driver reports no ID for a GPU; it will not be assigned to tasks");
            }
        }
    }
    found.sort_unstable();
    found.into_iter().map(|(_, id)| id).collect()
}

/// Parses the device's minor number and, if the driver reports it, the UUID.
fn parse_gpu(information: &str) -> Option<(u32, Option<String>)> {
    let field = |name: &str| {
        let mut lines = information.lines();
        lines.find_map(|line| Some(line.strip_prefix(name)?.trim().to_owned()))
    };
    let minor: u32 = field("Device Minor:")?.parse().ok()?;
    let id = field("GPU UUID:").filter(|id| !id.is_empty() && !id.contains('?'));
    Some((minor, id))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn gpus_with_a_device_node_are_listed_by_uuid_even_if_never_used() {
        let directory = tempfile::tempdir().unwrap();
        let (driver, devices) = (directory.path().join("gpus"), directory.path().join("dev"));
        fs::create_dir_all(&devices).unwrap();
        let emit = |place: &str, uuid: &str, minor: u32| {
            fs::create_dir_all(driver.join(place)).unwrap();
            let text = format!(
                "Model: \t\t NVIDIA A100\nIRQ:   \t\t 200\nGPU UUID: \t {uuid}\nDevice Minor: \t {minor}\n"
            );
            fs::write(driver.join(place).join("information"), text).unwrap();
        };
        emit("0000:0a:00.0", "GPU-5a5ba4b9", 2);
        emit("0000:07:00.0", "GPU-ffe01c22", 0);
        emit("0000:08:00.0", "GPU-????????", 1);
        emit("0000:09:00.0", "GPU-elsewhere", 3);
        emit("0000:0b:00.0", "GPU-????????", 4);
        for minor in [0, 1, 2, 4] {
            fs::write(devices.join(format!("nvidia{minor}")), "").unwrap();
        }
        let wake = |device: &Path| {
            if device.ends_with("nvidia1") {
                emit("0000:08:00.0", "GPU-77d1e0c3", 1);
            }
        };
        let found = scan_gpus(&driver, &devices, wake);
        assert_eq!(found, ["GPU-ffe01c22", "GPU-77d1e0c3", "GPU-5a5ba4b9"]);
        assert!(scan_gpus(&directory.path().join("none"), &devices, wake).is_empty());
    }
}
