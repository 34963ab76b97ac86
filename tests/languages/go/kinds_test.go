package main

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	kelson "github.com/kelson/kelson/sdk/go"
	"github.com/kelson/kelson/sdk/go/kelsontest"
)

// Shelf cannot shrink.
type Shelf struct {
	idle
	Size int `json:"size"`
}

func (s Shelf) Variables() []string { return []string{fmt.Sprint("OF_", s.Size)} }

func (s Shelf) ValidateChange(before kelson.Spec) []kelson.Problem {
	if old := before.(*Shelf); s.Size < old.Size {
		return []kelson.Problem{kelson.Field("a/~").Item(1).Problemf("was %d", old.Size)}
	}
	return nil
}

func mustAnswer(t *testing.T, question, about, wanted string) {
	t.Helper()
	answer, err := only(t, Shelf{}).NewInstance().Ask(question, about)
	if answer != wanted {
		t.Errorf("%s: %s (%v), not %s", about, answer, err, wanted)
	}
}

func TestAKindTellsItsVariables(t *testing.T) {
	const about = `{"kind": %q, "spec": {"size": 2}, "template": ""}`
	mustAnswer(t, "variables", fmt.Sprintf(about, "Shelf"), `{"variables":["OF_2"]}`)
	unreadable := `{"kind": "Shelf", "spec": {"size": "x"}}`
	for _, about := range []string{unreadable, fmt.Sprintf(about, "Other")} {
		if answer, err := only(t, Shelf{}).NewInstance().Ask("variables", about); err == nil {
			t.Errorf("%s: %s, and no error", about, answer)
		}
	}
}

func TestAChangeIsCheckedAgainstWhatCanBeReadOfBefore(t *testing.T) {
	for before, problem := range map[string]string{
		`{"size": 3}`:   `{"pointer":"/a~1~0/1","message":"was 3"}`,
		`{"size": -2}`:  "",
		`{"size": "x"}`: "",
		`null`:          "",
	} {
		about := `{"kind": "Shelf", "spec": {"size": -1}, "before": ` + before + `}`
		mustAnswer(t, "validate", about, `{"problems":[`+problem+`]}`)
	}
}

// Feeder keeps seeds, in units that are a tenth with each form.
type Feeder struct{}

const seeds = kelson.KeptMap[int]("seeds")

func (Feeder) Migrate(work *kelson.Work, from uint32) error {
	if from == 0 {
		seeds.At("new").Set(work, 7)
		seeds.At(slices.Collect(seeds.Keys(work))[0]).Delete(work)
		n, _ := seeds.At("new").Get(work)
		return fmt.Errorf("too old, with %d in %d heaps", n, len(slices.Collect(seeds.Keys(work))))
	}
	for key := range seeds.Keys(work) {
		n, _ := seeds.At(key).Get(work)
		seeds.At(key).Set(work, 10*n)
	}
	return nil
}

func (Feeder) Tend(work *kelson.Work) error {
	sum := 0
	for key := range seeds.Keys(work) {
		n, _ := seeds.At(key).Get(work)
		sum += n
	}
	work.Say(kelson.Status{Message: fmt.Sprintf("has %d seeds", sum)})
	return nil
}

// Call leaves what another version would have.
func (Feeder) Call(work *kelson.Work, call kelson.Call) (any, error) {
	var left struct {
		Form  int `json:"form"`
		Seeds int `json:"seeds"`
	}
	err := call.Decode(&left)
	for key := range left.Seeds {
		seeds.At(fmt.Sprint(work.TurnNumber(), key)).Set(work, 1)
	}
	return kelson.Kept[int]("#form").Set(work, left.Form), err
}

func (Feeder) Query(work *kelson.Work, _ kelson.Call) (any, error) {
	return len(slices.Collect(seeds.Keys(work))), nil
}

func TestValuesAreMigratedOnceAndWholeAndNeverBackwards(t *testing.T) {
	feeders := only(t, Feeder{})
	feeders.Kinds[0].KeptForm = 2
	kelsontest.Play(t, feeders, `
		limits: {operations: 16}
		steps:
		  - apply: {kind: Feeder, name: a, spec: {}}
		  - expect: {workload: a, says: has 0 seeds}
		  - call: {verb: leave, arguments: {name: a, form: 2, seeds: 10}}
		  # The rest of this turn is too little.
		  - call: {verb: leave, arguments: {name: a, form: 1, seeds: 4}}
		  - expect: {workload: a, says: has 140 seeds}
		  - query: {verb: count, arguments: {name: a}, answer: 14}
		  - call: {verb: leave, arguments: {name: a, form: 3}}
		  - expect: {workload: a, health: Degraded, says: has form 3}
		  - call: {verb: leave, arguments: {name: a}, error: has form 3}
		  - apply: {kind: Feeder, name: b, spec: {}}
		  - call: {verb: leave, arguments: {name: b, form: 0, seeds: 3}}
		  - expect: {workload: b, health: Degraded, says: "too old, with 7 in 3 heaps"}
		  # It sees its own writes, and none of a try that has failed.
		  - call: {verb: leave, arguments: {name: b}, error: with 7 in 3 heaps}
		  - query: {verb: count, arguments: {name: b}, error: has form 0}
	`)
}

// Mayfly fails where a table is longer than what is there at once explains.
type Mayfly struct{}

func (Mayfly) Tend(work *kelson.Work) error {
	cluster := reflect.ValueOf(work.Seat).FieldByName("turn").Elem().FieldByName("cluster")
	for _, table := range []string{"tasks", "agents", "versions"} {
		if rows := cluster.FieldByName(table).FieldByName("last").Int(); rows > 4 {
			panic(fmt.Sprintf("%s has %d rows", table, rows))
		}
	}
	kelson.Slots{Count: 1}.Keep(work)
	return nil
}

func TestRowsOfWhatHasGoneAreUsedAgain(t *testing.T) {
	var steps strings.Builder
	for round := range 6 {
		fmt.Fprintf(&steps, `
		  - agents: {count: 1}
		  - apply: {kind: Mayfly, name: a, spec: {}}
		  - expect: {workload: a, running: 1}
		  - lose: m%d
		  - remove: a`, round+1)
	}
	kelsontest.Play(t, only(t, Mayfly{}), "steps:"+steps.String())
}
