# .gitea/workflows/plan.yml: what a pull request would do, as a comment in it.
# It wants the variable KELSON_ADDR, the secret KELSON_TOKEN (a reader's), and a runner that has
# `kelson` and reaches the cluster.
name: plan
on: pull_request
jobs:
  plan:
    # Forks are given no secrets.
    if: github.event.pull_request.head.repo.full_name == github.repository
    runs-on: kelson
    steps:
      # The history has the old texts of files.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      # A branch that is behind would seem to undo what was merged since.
      - run: git -c user.name=kelson -c user.email=kelson@localhost merge --no-edit "origin/$GITHUB_BASE_REF"
      - env:
          KELSON_ADDR: ${{ vars.KELSON_ADDR }}
          KELSON_TOKEN: ${{ secrets.KELSON_TOKEN }}
          KELSON_FORGE_TOKEN: ${{ secrets.GITEA_TOKEN }}
          REQUEST: ${{ github.event.pull_request.number }}
        run: |
          own=$(mktemp -d)
          trap 'rm -r "$own"' EXIT
          export KELSON_CREDENTIALS="$own/credentials"
          kelson login "$KELSON_ADDR"
          # 1: the manifests have errors, which the comment names.
          code=0
          kelson plan --ref HEAD -o markdown > plan.md || code=$?
          [ $code -le 1 ] || exit $code
          kelson comment plan.md --forge gitea --api "$GITHUB_API_URL" \
            --repository "$GITHUB_REPOSITORY" --request "$REQUEST"
          exit $code
