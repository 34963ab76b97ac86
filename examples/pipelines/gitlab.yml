# For .gitlab-ci.yml: what a merge request would do, as a comment in it.
# It wants the variables KELSON_ADDR, KELSON_TOKEN (a reader's) and KELSON_FORGE_TOKEN (a project's
# access token with the role Reporter and the scope `api`), and a runner that has `kelson` and
# reaches the cluster.
kelson-plan:
  tags: [kelson]
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  # An older run must not have the last word.
  interruptible: true
  variables:
    # The history has the old texts of files.
    GIT_DEPTH: "0"
  # A branch that is behind would seem to undo what was merged since.
  before_script:
    - git fetch origin "$CI_MERGE_REQUEST_TARGET_BRANCH_NAME"
    - git -c user.name=kelson -c user.email=kelson@localhost merge --no-edit FETCH_HEAD
  script:
    - |
      own=$(mktemp -d)
      trap 'rm -r "$own"' EXIT
      export KELSON_CREDENTIALS="$own/credentials"
      kelson login "$KELSON_ADDR"
      # 1: the manifests have errors, which the comment names.
      code=0
      kelson plan --ref HEAD -o markdown > plan.md || code=$?
      [ $code -le 1 ] || exit $code
      kelson comment plan.md --forge gitlab --api "$CI_API_V4_URL" \
        --repository "$CI_PROJECT_PATH" --request "$CI_MERGE_REQUEST_IID"
      exit $code
