// The calls of `confluent kafka link --url`. It uses a newer SDK, so they are sent as plain HTTP requests.

package main

import (
	"bytes"
	"encoding/json"
	"io"
	"log"
	"net/http"
)

type object = map[string]any

// send returns the body of a successful response, or nil if it has none.
func (c *cluster) send(method, path string, body any) object {
	var encoded bytes.Buffer
	if body != nil {
		done(nil, json.NewEncoder(&encoded).Encode(body))
	}
	request, err := http.NewRequest(method, c.url+path, &encoded)
	done(nil, err)
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Authorization", "Bearer "+env("API_KEY"))
	request.Header.Set("User-Agent", "Confluent-CLI/v4.0.0")
	response, err := http.DefaultClient.Do(request)
	done(response, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode/100 != 2 {
		log.Panicf("%s %s: %s, %v: %s", method, path, response.Status, err, text)
	}
	var decoded object
	if len(text) > 0 {
		done(nil, json.Unmarshal(text, &decoded))
	}
	return decoded
}

// call sends a request to a path under the cluster's links.
func (c *cluster) call(method, path string, body any) object {
	return c.send(method, "/kafka/v3/clusters/"+c.id+"/links"+path, body)
}

func rows(list object) []object {
	var all []object
	for _, row := range list["data"].([]any) {
		all = append(all, row.(object))
	}
	return all
}

func hasFields(row object, fields ...string) {
	for _, field := range fields {
		if _, has := row[field]; !has {
			log.Panicf("%s is missing in %v", field, row)
		}
	}
}

func commandLine() {
	east, west := connect("east", ""), connect("west", "")
	configs := map[string]string{
		"link.mode": "BIDIRECTIONAL", "bootstrap.servers": env("EAST_LOGIN_ADDRESS"),
		"local.listener.name": "SASL_SSL", "num.cluster.link.fetchers": "2",
	}
	body := object{"remote_cluster_id": east.id, "configs": configData(configs, login(env("EAST_JAAS")))}
	west.call("POST", "?link_name=cli&validate_only=true&validate_link=true", body)
	equal("the number of links after a dry run", len(rows(west.call("GET", "", nil))), 0)
	west.call("POST", "?link_name=cli&validate_only=false&validate_link=true", body)

	for _, link := range []object{rows(west.call("GET", "", nil))[0], west.call("GET", "/cli?include_tasks=false", nil)} {
		hasFields(link, "link_name", "cluster_link_id", "link_state", "link_error", "link_error_message", "topic_names")
		equal("the ids", []any{link["remote_cluster_id"], link["destination_cluster_id"]}, []any{east.id, west.id})
	}
	equal("the link has tasks", len(west.call("GET", "/cli?include_tasks=true", nil)["tasks"].([]any)) > 0, true)

	west.call("PUT", "/cli/configs:alter", object{"data": configData(map[string]string{"acl.sync.ms": "7000"})})
	values := object{}
	for _, row := range rows(west.call("GET", "/cli/configs", nil)) {
		hasFields(row, "cluster_id", "source", "synonyms", "read_only", "sensitive", "is_default", "is_read_only", "is_sensitive")
		values[row["name"].(string)] = row["value"]
	}
	equal("the configs", []any{values["acl.sync.ms"], values["acl.filters"]}, []any{"7000", ""})
	west.call("DELETE", "/cli", nil)
	equal("the number of links", len(rows(west.call("GET", "", nil))), 0)
}
