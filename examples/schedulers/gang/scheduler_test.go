package main

import (
	"strings"
	"testing"

	"github.com/kelson/kelson/sdk/go/kelsontest"
)

func TestScenarios(t *testing.T) {
	kelsontest.PlayFiles(t, framework, "scenarios/*.yaml")
}

func TestALargeGangIsToldItsPeersInParts(t *testing.T) {
	transcript := kelsontest.Play(t, framework, `
		limits: {operations: 24}
		steps:
		  - agents: {count: 2}
		  - apply: {kind: Gang, name: train, spec: {size: 20}}
		  - wait: 1s
		  - expect: {workload: train, running: 20}
	`)
	for _, part := range []string{`"first":0`, `"first":15`} {
		if n := strings.Count(transcript, part); n != 20 {
			t.Errorf("%d members were told %s, not 20:\n%s", n, part, transcript)
		}
	}
}

type signalled struct{ isAsked bool }

func (signalled) IsAgentLost() bool   { return false }
func (signalled) IsEndedByHand() bool { return true }
func (s signalled) IsStopAsked() bool { return s.isAsked }

func TestAManifestMayNameTheVariablesOfAMember(t *testing.T) {
	kelsontest.Play(t, framework, `
		steps:
		  - apply:
		      kind: Gang
		      name: train
		      spec: {size: 2, run: {command: train, args: ["${RANK}", "${WORLD_SIZE}"]}}
	`)
}

func TestASignalThatNobodyHasAskedForIsAFailure(t *testing.T) {
	if wasTaken(signalled{}) {
		t.Error("it would start again at once, and use no retry")
	}
	if !wasTaken(signalled{isAsked: true}) {
		t.Error("what a person has stopped would use a retry")
	}
}
