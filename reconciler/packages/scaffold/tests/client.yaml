# Each `check` step runs this Job, and appends its list to `args`.
apiVersion: kelson/v1
kind: Job
metadata: {name: client}
spec:
  retries: 3
  run:
    command: python3
    args: [client.py, "http://$(vars.name)/"]
    dns: cluster
    files:
      - path: client.py
        content: |
          import sys, urllib.request
          page = urllib.request.urlopen(sys.argv[1], timeout=5).read().decode()
          assert page == sys.argv[2], page
