package kelson

import (
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"path"
	"runtime"
	"slices"
	"strings"

	"github.com/kelson/kelson/sdk/go/internal/generated/clock"
	"github.com/kelson/kelson/sdk/go/internal/generated/tables"
)

// instance is the scheduler of one seat.
//
// Flow: Restore once, then Turn again and again. Assumes: the host drops it after a void turn, so
// that what is cached here is what the kernel holds.
type instance struct {
	framework *Framework
	cluster   cluster
	tending   tending
	// config is the framework's configuration as it came, and filledConfig with its defaults.
	config       string
	filledConfig []byte
	// words are the bytes that are left for what one look says beside operations that can be cut.
	words int
	hears bool
	// at is the workload that the framework's code is busy with, for the report of a panic.
	at *Workload
}

func newInstance(framework *Framework) *instance {
	in := &instance{framework: framework, words: wordsOfALook}
	var names []string
	for _, kind := range framework.Kinds {
		if kind.Spec == nil {
			// Describe says so.
			continue
		}
		_, hears := kind.blank().(Hearer)
		in.hears = in.hears || hears
		in.words = max(in.words, wordsOfALook+min(kind.KeptBytes, mostKeptBytes))
		names = append(names, kind.name())
	}
	in.cluster = newCluster(names)
	return in
}

// Ask answers a question of the treaty.
func (in *instance) Ask(question, arguments string) (_ string, err error) {
	defer in.report(&err)
	if !slices.Contains([]string{"describe", "validate", "variables", "query"}, question) {
		// The kernel goes by these words.
		return "", errors.New("unknown question")
	}
	var about struct {
		Kind      string         `json:"kind"`
		Spec      jsontext.Value `json:"spec"`
		Before    jsontext.Value `json:"before"`
		Verb      string         `json:"verb"`
		Arguments jsontext.Value `json:"arguments"`
	}
	if err := decode([]byte(arguments), &about); err != nil {
		return "", fmt.Errorf("the arguments of %s cannot be read: %w", question, err)
	}
	var answer any
	switch question {
	case "describe":
		answer, err = in.framework.describe()
	case "validate":
		answer = object{"problems": in.framework.validate(about.Kind, about.Spec, about.Before)}
	case "variables":
		answer, err = in.framework.variables(about.Kind, about.Spec)
	case "query":
		in.followConfig()
		t := &turn{instance: in, now: Time(clock.Now()), seed: clock.Seed(), number: clock.TurnNo()}
		answer, err = t.query(Call{Verb: about.Verb, Arguments: about.Arguments})
	}
	if err != nil {
		return "", err
	}
	return string(encode(answer)), nil
}

// Restore reads all tables anew.
func (in *instance) Restore() (err error) {
	defer in.report(&err)
	*in = *newInstance(in.framework)
	in.tending.restore(in.cluster.read())
	return nil
}

// Turn takes one turn.
func (in *instance) Turn(now, seed, number uint64) (err error) {
	defer in.report(&err)
	in.tending.stir(in.cluster.read()...)
	in.followConfig()
	t := &turn{instance: in, now: Time(now), seed: seed, number: number, out: newWishes()}
	t.answerCalls()
	t.hear()
	t.tend()
	t.out.flush()
	return nil
}

// followConfig has all workloads looked at where the configuration is another.
func (in *instance) followConfig() {
	if in.framework.Config == nil {
		return
	}
	if config := tables.Config(); config != in.config {
		in.config, in.filledConfig = config, nil
		for id := range in.cluster.workloads {
			in.tending.stir(id)
		}
	}
}

// report turns a panic into an error that says where it came from: what the runtime would print is
// dropped in a component.
func (in *instance) report(err *error) {
	cause, at := recover(), in.at
	in.at = nil
	if cause == nil {
		if *err != nil {
			*err = errors.New(clip((*err).Error(), textBytes))
		}
		return
	}
	text := "panic"
	if at != nil {
		text += fmt.Sprintf(" over %s/%s", at.Kind, at.Name)
	}
	text += ": " + clip(fmt.Sprint(cause), textBytes/2)
	callers := make([]uintptr, 64)
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers)])
	var own, others []string
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		function, file := path.Base(frame.Function), path.Base(frame.File)
		where := fmt.Sprintf("%s (%s:%d)", function, file, frame.Line)
		switch {
		case strings.HasPrefix(frame.Function, "runtime."):
		case !strings.HasPrefix(frame.Function, "github.com/kelson/kelson/sdk/go."):
			others = append(others, where)
		case strings.Contains(frame.Function, "(*instance)."):
			more = false
		default:
			own = append(own, where)
		}
	}
	if len(others) == 0 {
		others = own
	}
	// The author's frames are the outermost, and those of libraries may be many.
	const inner, outer = 2, 6
	if omitted := len(others) - inner - outer; omitted > 1 {
		others[inner] = fmt.Sprintf("%d more frames", omitted)
		others = append(others[:inner+1], others[inner+omitted:]...)
	}
	if len(others) > 0 {
		text += "; in " + strings.Join(others, ", from ")
	}
	*err = errors.New(text)
}

// turn is one turn, or one query.
type turn struct {
	*instance
	now          Time
	seed, number uint64
	// refusals is nil until they are asked for.
	refusals []Refusal
	// out is nil in a query.
	out *wishes
	// rows is how much fuel was spent, in looks at one task.
	rows int
}

func (t *turn) readRefusals() []Refusal {
	if t.refusals != nil {
		return t.refusals
	}
	t.refusals = []Refusal{}
	for page := range tables.Pages(tableRefusals) {
		rows := tables.Refusals(page)
		details := tables.RefusalDetails(page)
		for i, subject := range rows.Subject {
			refusal := Refusal{
				Operation: Operation(details.Operation[i]),
				Code:      RefusalCode(details.Code[i]),
				Reason:    rows.Reason[i],
				Slot:      int(details.Slot[i]),
			}
			switch refusal.Operation {
			case OpKill, OpForget, OpSend:
				refusal.Task = TaskID(subject)
				at, _ := t.cluster.tasks.placeOf(refusal.Task)
				refusal.Workload = at.workload
			case OpLaunch, OpSay, OpDeclareGood, OpQuarantine, OpNote:
				refusal.Workload = WorkloadID(subject)
			}
			t.refusals = append(t.refusals, refusal)
		}
	}
	return t.refusals
}

// readSpec makes sure that a record has its newest specification.
func (t *turn) readSpec(r *record) error {
	generation := t.cluster.versions.Generation[r.row]
	// An autoscaled count changes within a generation.
	if r.spec != nil && r.specGeneration == generation && !t.framework.Kinds[r.kind].Autoscales {
		return nil
	}
	t.rows += rowsOfASpec
	text, ok := tables.WorkloadSpec(uint64(r.id), generation).Get()
	if !ok || r.kind >= len(t.framework.Kinds) {
		return errors.New("its specification is missing")
	}
	spec := t.framework.Kinds[r.kind].blank()
	template, err := parseTemplate([]byte(text))
	if err == nil {
		err = decode([]byte(text), spec)
	}
	if err != nil {
		return fmt.Errorf("its specification cannot be read %w", err)
	}
	r.spec, r.template, r.specGeneration = spec, template, generation
	return nil
}
