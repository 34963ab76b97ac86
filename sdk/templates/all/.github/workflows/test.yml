name: test
on: [push, pull_request]
jobs:
  test:
    runs-on: ubuntu-latest
    # Test the committed component, because that is what the cluster runs.
    env:
      KELSON_COMPONENT: ${{ github.workspace }}/frameworks/my-framework.wasm
    steps:
      - uses: actions/checkout@v4
      - run: rustup target add wasm32-unknown-unknown && cargo install --locked --git https://github.com/kelson/kelson kelson
      - run: MY-TOOLS
      - run: kelson framework build --sdk
      - run: kelson framework certify --level production
      - run: MY-TESTS
