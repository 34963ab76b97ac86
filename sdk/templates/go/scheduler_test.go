package main

import (
	"testing"

	"github.com/kelson/kelson/sdk/go/kelsontest"
)

func TestScenarios(t *testing.T) {
	kelsontest.PlayFiles(t, framework, "scenarios/*.yaml")
}

func TestOneTaskRunsByDefault(t *testing.T) {
	kelsontest.Play(t, framework, `
		steps:
		  - agents: {count: 1}
		  - apply: {kind: MyKind, name: one, spec: {}}
		  - wait: 10s
		  - expect: {workload: one, running: 1, health: Healthy}
	`)
}
