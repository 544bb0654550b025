// Disaster recovery over a bidirectional link that the provider creates.

package main

import (
	"strings"

	rest "github.com/confluentinc/ccloud-sdk-go-v2/kafkarest/v3"
)

const recoveryLink = "recovery"

func failOver() {
	east, west := connect("east", providerAgent), connect("west", providerAgent)
	outbound := map[string]string{
		"link.mode": "BIDIRECTIONAL", "connection.mode": "OUTBOUND", "remote.link.connection.mode": "INBOUND",
		"bootstrap.servers": "SASL_SSL://" + env("EAST_LOGIN_ADDRESS"),
	}
	for name, value := range login(env("EAST_JAAS")) {
		outbound[name], outbound["local."+name] = value, value
	}
	inbound := map[string]string{"link.mode": "BIDIRECTIONAL", "connection.mode": "INBOUND", "bootstrap.servers": env("WEST_ADDRESS")}
	create := func(local, remote *cluster, connection, settings map[string]string) string {
		body := rest.CreateLinkRequestData{RemoteClusterId: &remote.id, Configs: configData(connection, settings)}
		done(local.links.CreateKafkaLink(local.ctx, local.id).LinkName(recoveryLink).CreateLinkRequestData(body).Execute())
		local.checkState(recoveryLink, settings)
		return must(local.links.GetKafkaLink(local.ctx, local.id, recoveryLink).Execute()).ClusterLinkId
	}
	first := create(west, east, outbound, map[string]string{"topic.config.sync.ms": "6000"})
	equal("the id of the second half", create(east, west, inbound, map[string]string{"topic.config.sync.ms": "7000"}), first)

	west.createMirror(recoveryLink, "ledger")
	west.waitLag(recoveryLink, "ledger", 0, 99)
	accepted(west.links.UpdateKafkaMirrorTopicsFailover(west.ctx, west.id, recoveryLink).AlterMirrorsRequestData(names("ledger")).Execute())
	west.waitStatus(recoveryLink, "ledger", "STOPPED", "ACTIVE", "PENDING_STOPPED")
}

func (c *cluster) truncateAndRestore(validateOnly string) object {
	query := "?validate_only=" + validateOnly + "&include_partition_level_truncation_data=true"
	return rows(c.call("POST", "/"+recoveryLink+"/mirrors:truncate-and-restore"+query, names("ledger")))[0]
}

// lossyRestore runs after the former source has got 5 more records, and the stopped mirror 20.
func lossyRestore() {
	east := connect("east", "")
	result := east.truncateAndRestore("true")
	equal("the result", []any{result["error_message"], result["messages_truncated"]}, []any{nil, 5.0})
	cut := object{"partition_id": 0.0, "offset_truncated_to": 100.0, "messages_truncated": 5.0}
	equal("the partitions", result["partition_level_truncation_data"].([]any), []any{cut})
	equal("the number of lags", len(result["mirror_lags"].([]any)), 1)
	refusal, _ := east.truncateAndRestore("false")["error_message"].(string)
	equal("the loss is named in '"+refusal+"'", strings.Contains(refusal, "would delete 5 offsets"), true)
}

// restore runs after the owner of the former source has deleted its records.
func restore() {
	east := connect("east", "")
	result := east.truncateAndRestore("false")
	equal("the result", []any{result["error_message"], result["messages_truncated"]}, []any{nil, 0.0})
	equal("the number of lags", len(result["mirror_lags"].([]any)), 1)
	east.waitStatus(recoveryLink, "ledger", "ACTIVE")
	waitUntil("the restored topic has caught up", func() bool {
		lag := east.mirror(recoveryLink, "ledger").MirrorLags.Items[0]
		return lag.Lag == 0 && lag.LastSourceFetchOffset >= 119
	})
}

// sourceDown runs after the source of the restored topic was killed.
func sourceDown() {
	east := connect("east", "")
	waitUntil("a newer client sees that the source is down", func() bool {
		return east.call("GET", "/"+recoveryLink+"/mirrors/ledger", nil)["mirror_status"] == "SOURCE_UNAVAILABLE"
	})
	east.waitStatus(recoveryLink, "ledger", "ACTIVE")
	waitUntil("the lag is unknown", func() bool { return east.mirror(recoveryLink, "ledger").MirrorLags.Items[0].Lag == -1 })
}
