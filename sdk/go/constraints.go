package kelson

// Constraint is one thing that must hold where a task goes. An [Attribute] makes it.
type Constraint struct {
	attribute Attribute
	rule      string
	value     any
}

// Attribute is the name of an attribute of agents. Every agent has "machine".
//
//	kelson.Attribute("gpu").Is("a100")
type Attribute string

// Is says that it has this value.
func (a Attribute) Is(value string) Constraint { return Constraint{a, "is", value} }

// Like says that its value is like this: * stands for any characters, | between alternatives.
func (a Attribute) Like(pattern string) Constraint { return Constraint{a, "like", pattern} }

// Unlike says that its value is not like this, or the agent does not have it.
func (a Attribute) Unlike(pattern string) Constraint { return Constraint{a, "unlike", pattern} }

// Unique says that each value has one task at the most.
func (a Attribute) Unique() Constraint { return Constraint{a, "unique", true} }

// MaxPer says that each value has so many tasks at the most.
func (a Attribute) MaxPer(tasks int) Constraint { return Constraint{a, "maxPer", tasks} }

// Cluster says that all tasks have the same value.
func (a Attribute) Cluster() Constraint { return Constraint{a, "cluster", true} }

// GroupBy says that values differ by so many tasks at the most.
func (a Attribute) GroupBy(tasks int) Constraint { return Constraint{a, "groupBy", tasks} }

func describeConstraints(constraints []Constraint) (described []object) {
	for _, it := range constraints {
		described = append(described, object{"attribute": string(it.attribute), it.rule: it.value})
	}
	return described
}
