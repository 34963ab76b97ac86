// Checks an SRV lookup, then prints the first address of each argument, or "none".
package main

import (
	"fmt"
	"log"
	"net"
	"os"
)

func main() {
	if _, targets, err := net.LookupSRV("http", "tcp", "many"); len(targets) != 100 {
		log.Fatal(len(targets), err)
	}
	for _, name := range os.Args[1:] {
		addresses, _ := net.LookupHost(name)
		fmt.Println(append(addresses, "none")[0])
	}
}
