//! `kelson-bench NAME [OPTIONS]`: runs one benchmark.

fn main() -> anyhow::Result<()> {
    kelson_bench::run(&std::env::args().nth(1).unwrap_or_default())
}
