module my-framework

go 1.27

require github.com/kelson/kelson/sdk/go v0.0.0

// kelson framework build, test and certify extract the SDK here.
replace github.com/kelson/kelson/sdk/go => ./.kelson/sdk

tool github.com/kelson/kelson/sdk/go/cmd/kelsonvet
