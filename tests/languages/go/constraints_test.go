package main

import (
	"testing"

	kelson "github.com/kelson/kelson/sdk/go"
)

func TestConstraintsArePublishedInTheSchema(t *testing.T) {
	framework := only(t, Lamp{})
	framework.Kinds[0].Constraints = []kelson.Constraint{
		kelson.Attribute("gpu").Is("a100"),
		kelson.Attribute("disk").Like("ssd*"),
		kelson.Attribute("os").Unlike("bsd"),
		kelson.Attribute("machine").Unique(),
		kelson.Attribute("rack").MaxPer(2),
		kelson.Attribute("region").Cluster(),
		kelson.Attribute("zone").GroupBy(1),
	}
	description, err := framework.NewInstance().Ask("describe", "{}")
	if err != nil {
		t.Fatal(err)
	}
	mustHave(t, description, `"x-kelson-constraints":[`+
		`{"attribute":"gpu","is":"a100"},`+
		`{"attribute":"disk","like":"ssd*"},`+
		`{"attribute":"os","unlike":"bsd"},`+
		`{"attribute":"machine","unique":true},`+
		`{"attribute":"rack","maxPer":2},`+
		`{"attribute":"region","cluster":true},`+
		`{"attribute":"zone","groupBy":1}]`)
}
