// The scheduler of my-framework.
package main

import kelson "github.com/kelson/kelson/sdk/go"

// MyKind holds the kind's own fields, in addition to the task template.
type MyKind struct {
	Count int `json:"count" default:"1" min:"0" max:"1000" doc:"Number of tasks to run."`
}

// Tend is called on every change that affects a workload.
func (spec MyKind) Tend(work *kelson.Work) error {
	kelson.Slots{Count: spec.Count}.Keep(work)
	return nil
}

var framework = &kelson.Framework{
	Name:    "my-framework",
	Version: "0.1.0",
	Kinds:   []kelson.Kind{{Spec: MyKind{}, Doc: "Keeps some tasks running.", Count: "count"}},
}

func init() { kelson.Export(framework) }

// A component never runs main.
func main() {}
