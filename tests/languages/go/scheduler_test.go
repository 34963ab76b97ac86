package main

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kelson/kelson/sdk/go/kelsontest"
)

// pipe has Kelson run in a line of the shell, where %s stands for it.
func pipe(t *testing.T, line string) {
	kelson := `'` + cmp.Or(os.Getenv("KELSON_BIN"), "kelson") + `' "$@"`
	script := filepath.Join(t.TempDir(), "kelson")
	text := "#!/bin/sh\n" + strings.Replace(line, "%s", kelson, 1)
	if err := os.WriteFile(script, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KELSON_BIN", script)
}

// The SDK uses add-demand and sync-demand instead. The conformance suite calls these.
var keyedDemand = []string{
	"outcome.demand", "outcome.change-demand", "outcome.demand-agent", "outcome.demand-choices",
	"outcome.demand-together", "outcome.demand-sparing",
}

func TestTheScenarioCallsEachImport(t *testing.T) {
	lines := filepath.Join(t.TempDir(), "lines")
	pipe(t, "tee '"+lines+"' | %s")
	kelsontest.PlayFile(t, framework, "scenarios/treaty.yaml")

	said := read(t, lines)
	var uncalled []string
	function := regexp.MustCompile(`(?m)^ +%?([a-z-]+): func`)
	for _, name := range []string{"tables", "outcome", "state", "clock", "limits", "log"} {
		wit := read(t, ".kelson/wit/"+name+".wit")
		for _, match := range function.FindAllStringSubmatch(wit, -1) {
			if !strings.Contains(said, `"`+name+"."+match[1]+`"`) {
				uncalled = append(uncalled, name+"."+match[1])
			}
		}
	}
	if !slices.Equal(uncalled, keyedDemand) {
		t.Errorf("never called: %v", uncalled)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
