// A probe: its one scenario calls each function that the treaty imports, through the SDK.
package main

import (
	"fmt"
	"slices"
	"time"

	kelson "github.com/kelson/kelson/sdk/go"
	"github.com/kelson/kelson/sdk/go/internal/exported"
)

// Probe starts two tasks with all options, and does what its verbs say.
type Probe struct {
	Count int `json:"count" default:"2" min:"0" max:"9"`
}

// Each has a task on each agent.
type Each struct{}

// Config is that of the framework.
type Config struct {
	Greeting string        `json:"greeting" default:"hello"`
	Pause    time.Duration `json:"pause" default:"90s"`
}

const (
	rings = kelson.Kept[time.Time]("rings")
	heard = kelson.Map[int]("heard")
)

func (Each) Tend(work *kelson.Work) error {
	kelson.Slots{PerAgent: true}.Keep(work)
	return nil
}

func (p Probe) Validate(map[string]any) []kelson.Problem {
	if p.Count == 7 {
		problem := kelson.Problem{Pointer: "/count", Message: "seven is unlucky"}
		return slices.Repeat([]kelson.Problem{problem}, 101)
	}
	return nil
}

func (p Probe) Tend(work *kelson.Work) error {
	for _, refusal := range work.Refusals() {
		work.Notef("refused: operation %d, code %d", refusal.Operation, refusal.Code)
	}
	var free []int
	for slot := range p.Count {
		free = append(free, slot)
	}
	for _, task := range work.Tasks() {
		free = slices.DeleteFunc(free, func(slot int) bool { return slot == task.Slot })
		if task.HasEnded() && work.Forget(task.ID) {
			work.Notef("slot %d: %s", task.Slot, work.EndOf(task.ID))
		}
	}
	options := kelson.StartOptions{
		Env:     func(n int) map[string]string { return map[string]string{"N": fmt.Sprint(n)} },
		Takes:   func(int) map[string]uint64 { return map[string]uint64{"memory": 64 << 20} },
		Sparing: true,
	}
	if len(free) > 1 {
		options.Together = &kelson.Together{Until: work.GenerationSince.Add(time.Minute)}
	} else {
		options.Choices = 4
		options.Choose = func(_ int, all []kelson.Offer) kelson.AgentID { return all[0].Agent }
	}
	work.Start(free, &options)
	if at, err := rings.Get(work); err != nil {
		return err
	} else if time.Now().Before(at) {
		work.WakeAtWall(at)
	} else if rings.Has(work) && rings.Delete(work) {
		work.Notef("it rings at %s", time.Now().Format("15:04"))
	}
	work.Say(kelson.Status{Health: kelson.Healthy, Rollout: kelson.RolloutComplete, Message: "up"})
	return nil
}

func (Probe) Hear(work *kelson.Work, message kelson.Message) error {
	var word string
	if err := message.Decode(&word); err != nil {
		return err
	}
	n, err := heard.Get(work, word)
	heard.Set(work, word, n+1)
	work.Send(message.Task, map[string]int{word: n + 1})
	work.Logf(kelson.LevelDebug, "slot %d says %s", message.Slot, word)
	return err
}

func (Probe) Call(work *kelson.Work, call kelson.Call) (any, error) {
	switch call.Verb {
	case "ring":
		return rings.Set(work, work.Wall().Truncate(time.Hour).Add(time.Hour)), nil
	case "kill":
		return work.Kill(work.Tasks()[0].ID, kelson.KillReplaced), nil
	case "good":
		return work.DeclareGood(work.Generation), nil
	case "quarantine":
		return work.Quarantine(work.Generation, "Probed"), nil
	}
	return nil, call.ErrUnknown()
}

func (Probe) Query(work *kelson.Work, call kelson.Call) (any, error) {
	var spec Probe
	if err := work.SpecOf(work.Generation, &spec); err != nil {
		return nil, err
	}
	task := work.Tasks()[0]
	gpus, _ := work.Agent(task.Agent).Resource("gpus")
	return map[string]any{
		"count":    spec.Count,
		"machine":  work.Attributes(task.Agent)["machine"],
		"gpus":     gpus,
		"devices":  work.Devices("gpus", task.Agent)[task.Agent],
		"ids":      work.DeviceIDs("gpus", task.Agent)[task.Agent],
		"port":     work.Endpoints(task.ID)[0].Name,
		"volumes":  len(work.Volumes()),
		"suitable": len(work.SuitableAgents()),
	}, nil
}

func survey(seat *kelson.Seat, _ kelson.Call) (any, error) {
	var config Config
	err := seat.Config(&config)
	return map[string]any{
		"config":     config,
		"heard":      slices.Collect(heard.Keys(seat)),
		"workloads":  len(seat.Workloads()),
		"operations": seat.Limit("operations"),
		"clocks": fmt.Sprint(seat.Now() > 0, seat.TurnNumber() > 0, seat.Seed() < 1<<53,
			time.Now().Equal(seat.Wall())),
		"hasRoom": seat.StateLeft() > 0,
	}, err
}

var framework = &kelson.Framework{
	Name:    "probe",
	Version: "0.1.0",
	Kinds:   []kelson.Kind{{Spec: Probe{}, Count: "count"}, {Spec: Each{}, PerAgent: true}},
	Config:  Config{},
	Queries: map[string]kelson.Verb{"survey": survey, "read": suiteQuery},
}

func init() {
	kelson.Export(framework)
	exported.Scheduler = withSuite{exported.Scheduler}
}

func main() {}
