// Does what the suite says, with the SDK's bindings: ../treaty/README.md.

package main

import (
	"encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode"

	kelson "github.com/kelson/kelson/sdk/go"
	"github.com/kelson/kelson/sdk/go/internal/exported"
	"github.com/kelson/kelson/sdk/go/internal/generated/clock"
	"github.com/kelson/kelson/sdk/go/internal/generated/limits"
	"github.com/kelson/kelson/sdk/go/internal/generated/log"
	"github.com/kelson/kelson/sdk/go/internal/generated/outcome"
	"github.com/kelson/kelson/sdk/go/internal/generated/state"
	"github.com/kelson/kelson/sdk/go/internal/generated/tables"
	"github.com/kelson/kelson/sdk/go/internal/wit"
)

const (
	ownGroup         = 9999
	descriptionBytes = 128 << 10
)

var functions = map[string]any{
	"tables.workloads":            tables.Workloads,
	"tables.workload-spec":        tables.WorkloadSpec,
	"tables.workload-name":        tables.WorkloadName,
	"tables.tasks":                tables.Tasks,
	"tables.task-deadlines":       tables.TaskDeadlines,
	"tables.task-end":             tables.TaskEnd,
	"tables.task-endpoints":       tables.TaskEndpoints,
	"tables.agents":               tables.Agents,
	"tables.agent-attributes":     tables.AgentAttributes,
	"tables.resource-names":       tables.ResourceNames,
	"tables.agent-resource":       tables.AgentResource,
	"tables.agent-devices":        tables.AgentDevices,
	"tables.agent-device-ids":     tables.AgentDeviceIds,
	"tables.volumes":              tables.Volumes,
	"tables.suitable-agents":      tables.SuitableAgents,
	"tables.slot-plan":            tables.SlotPlan,
	"tables.slot-status":          tables.SlotStatus,
	"tables.offers":               tables.Offers,
	"tables.offer-demands":        tables.OfferDemands,
	"tables.refusals":             tables.Refusals,
	"tables.refusal-details":      tables.RefusalDetails,
	"tables.calls":                tables.Calls,
	"tables.call-arguments":       tables.CallArguments,
	"tables.messages":             tables.Messages,
	"tables.pages":                tables.Pages,
	"tables.config":               tables.Config,
	"outcome.launch":              outcome.Launch,
	"outcome.launch-environment":  outcome.LaunchEnvironment,
	"outcome.launch-resources":    outcome.LaunchResources,
	"outcome.kill":                outcome.Kill,
	"outcome.forget":              outcome.Forget,
	"outcome.set-status":          outcome.SetStatus,
	"outcome.set-good-generation": outcome.SetGoodGeneration,
	"outcome.quarantine":          outcome.Quarantine,
	"outcome.send":                outcome.Send,
	"outcome.demand":              outcome.Demand,
	"outcome.change-demand":       outcome.ChangeDemand,
	"outcome.demand-agent":        outcome.DemandAgent,
	"outcome.demand-choices":      outcome.DemandChoices,
	"outcome.demand-together":     outcome.DemandTogether,
	"outcome.demand-sparing":      outcome.DemandSparing,
	"outcome.add-demand":          outcome.AddDemand,
	"outcome.sync-demand":         outcome.SyncDemand,
	"outcome.bytes-left":          outcome.BytesLeft,
	"outcome.operations-left":     outcome.OperationsLeft,
	"outcome.prices":              outcome.Prices,
	"outcome.wake-at":             outcome.WakeAt,
	"outcome.wake-at-wall":        outcome.WakeAtWall,
	"outcome.note":                outcome.Note,
	"state.get":                   state.Get,
	"state.set":                   state.Set,
	"state.delete":                state.Delete,
	"state.bytes-left":            state.BytesLeft,
	"state.list":                  state.List,
	"clock.now":                   clock.Now,
	"clock.wall":                  clock.Wall,
	"clock.seed":                  clock.Seed,
	"clock.turn-no":               clock.TurnNo,
	"limits.all":                  limits.All,
	"log.write":                   log.Write,
	"outcome.reply":               reply,
}

func reply(group uint32, call uint64, tag, text string) {
	var err error
	if tag == "err" {
		err = errors.New(text)
	}
	outcome.Reply(group, call, wit.ResultOf(text, err))
}

func whole(number any) int64 { return int64(number.(float64)) }

func numbers[T uint32 | int32 | uint64](list any) []T {
	all := make([]T, len(list.([]any)))
	for i, it := range list.([]any) {
		all[i] = T(whole(it))
	}
	return all
}

// lower gives a value the type that a binding takes.
func lower(value any, to reflect.Type) reflect.Value {
	switch reflect.Zero(to).Interface().(type) {
	case []uint32:
		value = numbers[uint32](value)
	case []int32:
		value = numbers[int32](value)
	case []uint64:
		value = numbers[uint64](value)
	case []string:
		var texts []string
		for _, it := range value.([]any) {
			texts = append(texts, it.(string))
		}
		value = texts
	}
	return reflect.ValueOf(value).Convert(to)
}

func liftOption[T any](option wit.Option[T]) any {
	if value, ok := option.Get(); ok {
		return lift(value)
	}
	return nil
}

// lift makes a value of what a binding returns.
func lift(got any) any {
	switch got := got.(type) {
	case string:
		return got
	case []byte:
		return string(got)
	case uint32:
		return float64(got)
	case int32:
		return float64(got)
	case uint64:
		return float64(got)
	case wit.Option[string]:
		return liftOption(got)
	case wit.Option[[]byte]:
		return liftOption(got)
	case wit.Option[[]wit.Tuple2[string, string]]:
		return liftOption(got)
	case wit.Tuple2[string, string]:
		return []any{got.F0, got.F1}
	case wit.Tuple2[string, uint64]:
		return []any{got.F0, lift(got.F1)}
	}
	value := reflect.ValueOf(got)
	if value.Kind() == reflect.Slice {
		return listOf(value.Len(), func(i int) any { return lift(value.Index(i).Interface()) })
	}
	record := map[string]any{}
	for field, column := range value.Fields() {
		name := ""
		for _, letter := range field.Name {
			if unicode.IsUpper(letter) {
				name += "-"
			}
			name += string(unicode.ToLower(letter))
		}
		record[name[1:]] = lift(column.Interface())
	}
	return record
}

func listOf[N int | int64](count N, item func(int) any) []any {
	all := make([]any, count)
	for i := range all {
		all[i] = item(i)
	}
	return all
}

func partOf(value, step any) any {
	if name, ok := step.(string); ok {
		return value.(map[string]any)[name]
	}
	return value.([]any)[whole(step)]
}

func parse(text string) (value any) {
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		panic(err)
	}
	return value
}

// burnt keeps a loop from being optimised away.
var burnt int64

func call(name string, a []any) any {
	switch name {
	case "limit":
		all := limits.All()
		isIt := func(it wit.Tuple2[string, uint64]) bool { return it.F0 == a[0] }
		return float64(all[slices.IndexFunc(all, isIt)].F1) + a[1].(float64)
	case "add":
		return a[0].(float64) + a[1].(float64)
	case "mod":
		return float64(whole(a[0]) % whole(a[1]))
	case "parse":
		return parse(a[0].(string))
	case "size":
		return float64(reflect.ValueOf(a[0]).Len())
	case "text":
		return strings.Repeat(a[1].(string), int(whole(a[0])))
	case "times":
		return slices.Repeat(a[1:], int(whole(a[0])))
	case "range":
		return listOf(whole(a[0]), func(i int) any { return a[1].(float64) + float64(i) })
	case "join":
		text := ""
		for _, it := range a {
			if number, ok := it.(float64); ok {
				it = int64(number)
			}
			text += fmt.Sprint(it)
		}
		return text
	case "pick":
		return listOf(len(a)-1, func(i int) any { return partOf(a[0], a[i+1]) })
	case "at":
		for _, step := range a[1:] {
			a[0] = partOf(a[0], step)
		}
		return a[0]
	case "described":
		text, _ := exported.Scheduler.Ask("describe", "{}")
		return float64(len(text))
	case "burn":
		for i := range whole(a[0]) {
			burnt += i
		}
		return nil
	}
	function := reflect.ValueOf(functions[name])
	var arguments []reflect.Value
	for i, it := range a {
		arguments = append(arguments, lower(it, function.Type().In(i)))
	}
	if got := function.Call(arguments); len(got) > 0 {
		return lift(got[0].Interface())
	}
	return nil
}

func evaluate(script any, round int) any {
	switch script := script.(type) {
	case []any:
		return listOf(len(script), func(i int) any { return evaluate(script[i], round) })
	case map[string]any:
		for name, arguments := range script {
			switch a := arguments.([]any); name {
			case "round":
				return float64(round)
			case "each":
				count := whole(evaluate(a[0], round))
				return listOf(count, func(i int) any { return evaluate(a[1], i) })
			}
			return call(name, evaluate(arguments, round).([]any))
		}
	}
	return script
}

func suiteQuery(_ *kelson.Seat, asked kelson.Call) (any, error) {
	return evaluate(parse(string(asked.Arguments)), 0), nil
}

func goOn(id uint64, scripts []any) {
	kept, _ := state.Get("~").Get()
	done, _ := strconv.Atoi(string(kept))
	if done+1 < len(scripts) {
		state.Set(ownGroup, "~", []byte(strconv.Itoa(done+1)))
		evaluate(scripts[done], done)
		outcome.WakeAt(0)
		return
	}
	state.Delete(ownGroup, "~")
	answer, err := json.Marshal(evaluate(scripts[done], done))
	outcome.Reply(ownGroup+1, id, wit.ResultOf(string(answer), err))
}

// withSuite is the SDK's scheduler, but for its description and the turns of the suite.
type withSuite struct{ wit.Scheduler }

func (s withSuite) Ask(question, arguments string) (string, error) {
	answer, err := s.Scheduler.Ask(question, arguments)
	if question == "describe" {
		answer += strings.Repeat(" ", descriptionBytes-len(answer))
	}
	return answer, err
}

func (s withSuite) Turn(now, seed, number uint64) error {
	if tables.Config() != `{"greeting":"suite"}` {
		return s.Scheduler.Turn(now, seed, number)
	}
	calls := tables.Calls(0)
	for row, id := range calls.Call {
		switch text, _ := tables.CallArguments(id).Get(); calls.Verb[row] {
		case "do":
			goOn(id, parse(text).([]any))
		case "always":
			evaluate(parse(text), 0)
		}
	}
	return nil
}
