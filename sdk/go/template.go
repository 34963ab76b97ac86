package kelson

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Template is what a specification says of its tasks, as far as it matters to whoever starts them.
type Template struct {
	// IsPacked tells whether its tasks go on as few agents as possible, or are spread.
	IsPacked bool
	// HasVolumes tells whether a slot has one task at a time, always on one agent.
	HasVolumes bool
	// HasFixedPort tells whether it asks for a port by its number: an agent has one such task.
	HasFixedPort bool
	// Shape is what one task asks for, in messages: "0.5 cpus and 256Mi".
	Shape string
}

func parseTemplate(text []byte) (Template, error) {
	var spec struct {
		Ports []struct {
			Port int `json:"port"`
		} `json:"ports"`
		Placement struct {
			Constraints []struct{} `json:"constraints"`
			Strategy    string     `json:"strategy"`
		} `json:"placement"`
		Resources object     `json:"resources"`
		Volumes   []struct{} `json:"volumes"`
	}
	if err := decode(text, &spec); err != nil {
		return Template{}, err
	}
	shape := fmt.Sprintf("%v cpus and %v", spec.Resources["cpus"], spec.Resources["memory"])
	for _, name := range slices.Sorted(maps.Keys(spec.Resources)) {
		if name != "cpus" && name != "memory" && name != "disk" {
			shape += fmt.Sprintf(", %v %s", spec.Resources[name], name)
		}
	}
	var numbers []int
	for _, port := range spec.Ports {
		if port.Port != 0 {
			numbers = append(numbers, port.Port)
		}
	}
	slices.Sort(numbers)
	var ports []string
	for _, number := range numbers {
		ports = append(ports, strconv.Itoa(number))
	}
	if len(ports) == 1 {
		shape += " with port " + ports[0]
	} else if len(ports) > 1 {
		shape += " with ports " + strings.Join(ports, ", ")
	}
	if len(spec.Placement.Constraints) > 0 {
		shape += " where its constraints hold"
	}
	if len(spec.Volumes) > 0 {
		shape += " with its volumes"
	}
	return Template{
		IsPacked:     spec.Placement.Strategy == "pack",
		HasVolumes:   len(spec.Volumes) > 0,
		HasFixedPort: len(ports) > 0,
		Shape:        shape,
	}, nil
}
