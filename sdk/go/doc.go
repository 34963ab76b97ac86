// Package kelson makes a scheduler for Kelson out of Go structs.
//
// A kind is a struct that is a [Spec]. Its Tend method is called for one workload whenever
// something about it has changed, and says anew all that is wanted:
//
//	type Lamp struct {
//		Count int `json:"count" default:"1" min:"0" max:"1000" doc:"How many are lit."`
//	}
//
//	func (lamp Lamp) Tend(work *kelson.Work) error {
//		kelson.Slots{Count: lamp.Count}.Keep(work)
//		return nil
//	}
//
//	func init() {
//		kelson.Export(&kelson.Framework{
//			Name:    "lamps",
//			Version: "0.1.0",
//			Kinds:   []kelson.Kind{{Spec: Lamp{}, Count: "count"}},
//		})
//	}
//
//	func main() {}
//
// The package decides which workloads are looked at, how slots that want a task become demand and
// launches, and how much fits into a turn. It never decides what a workload wants.
//
// Memory is a cache that may be dropped between any two turns. So a scheduler remembers nothing in
// variables, but in a [Kept] or a [Map], and nothing that it does may depend on the order in which
// it ranges over a Go map.
//
// Read next: [Framework], [Work], [Slots], and package kelsontest.
package kelson
