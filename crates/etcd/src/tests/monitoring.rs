//! The view of a monitor: members, health checks and metrics.

use tonic::Code;

use super::servers::*;
use crate::attach_when_used;
use crate::proto::*;

async fn members(port: &Port) -> Vec<Member> {
    port.client.call::<MemberListResponse>("/etcdserverpb.Cluster/MemberList", Empty {}).await.unwrap().members
}

async fn metric(port: &Port, series: &str) -> f64 {
    let page = port.get("/metrics").await.1;
    page.lines().find_map(|line| line.strip_prefix(series)?.rsplit(' ').next()?.parse().ok()).expect(series)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_voter_stays_in_the_list_after_the_others_have_restarted() {
    let mut test = nodes(3).await;
    test[0].send(PUT, put("a", "")).await.unwrap();
    let before = members(&test[0]).await;
    for node in [2, 1, 0] {
        test.crash(node).await.unwrap();
    }
    test.restart(0).await.unwrap();
    let alone = members(&test[0]).await;
    assert!(alone.iter().map(|it| &it.name).eq(before.iter().map(|it| &it.name)), "{alone:?}, before {before:?}");
    test.restart(1).await.unwrap();
    until(async || test[0].get("/readyz").await.0 == 200).await;
    let after = members(&test[0]).await;
    assert!(after.iter().map(|it| it.id).eq(before.iter().map(|it| it.id)), "{after:?}");
    assert_eq!(after[2].client_urls, ["http://0.0.0.0:1"]);
    test.node(0).remove(&after[2].name).await.unwrap();
    until(async || members(&test[0]).await.len() == 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_voter_without_a_server_is_listed_without_a_url() {
    let test = nodes_without_servers(3).await;
    let port = Port::at(serve(test.node(0), |builder| builder)).await;
    for node in [1, 2] {
        soon(attach_when_used(test.node(node))).await.unwrap();
    }
    port.send(PUT, put("a", "")).await.unwrap();
    assert_eq!(members(&port).await.iter().map(|it| it.client_urls.len()).collect::<Vec<_>>(), [1, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_health_service_answers_like_that_of_etcd_and_needs_no_password() {
    let (test, etcd) = (nodes_with(1, |builder| builder.user("root", "secret")).await, Etcd::start().await);
    for port in test.iter().chain(etcd.as_ref().map(|(_, port)| port)) {
        for (service, checked, watched) in [("", Ok(1), 1), ("other", Err(Code::NotFound), 3)] {
            let request = HealthRequest { service: service.into() };
            let answer = port.client.call::<HealthResponse>("/grpc.health.v1.Health/Check", request.clone()).await;
            assert_eq!(answer.map(|it| it.status).map_err(|it| it.code()), checked);
            let mut watch: Duplex<_, HealthResponse> = port.open("/grpc.health.v1.Health/Watch", request).await;
            assert_eq!(watch.next().await.unwrap().status, watched);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checks_and_the_metrics_show_a_node_that_is_cut_off() {
    let mut test = nodes(3).await;
    let leader = test.ready().await.unwrap();
    let (cut, other) = (test[leader].clone(), test[(leader + 1) % 3].clone());
    let all = "[+]data_corruption ok\n[+]linearizable_read ok\n[+]serializable_read ok\nok\n";
    assert_eq!(cut.get("/readyz?verbose").await, (200, all.to_owned()));
    let changes = metric(&other, "etcd_server_leader_changes_seen_total").await;
    test.cut(leader).unwrap();
    until(async || metric(&cut, "etcd_server_has_leader").await == 0.0).await;
    until(async || metric(&other, "etcd_server_leader_changes_seen_total").await > changes).await;
    for (path, status, text) in [
        ("/livez", 200, r#""health":"true""#),
        ("/livez?verbose=true", 200, "[+]serializable_read ok\nok\n"),
        ("/livez/serializable_read", 200, "ok\n"),
        ("/readyz", 503, r#""health":"false""#),
        ("/readyz?verbose", 503, "[-]linearizable_read failed: "),
        ("/readyz?exclude=other&exclude=linearizable_read", 200, r#""health":"true""#),
        ("/readyz/linearizable_read", 503, "[-]linearizable_read failed: "),
        ("/readyz/serializable_read", 200, "ok\n"),
        ("/readyz/data_corruption", 200, "ok\n"),
        ("/readyz/non_learner", 200, "ok\n"),
        ("/readyz/other", 404, "Not Found"),
    ] {
        let answer = cut.get(path).await;
        assert!(answer.0 == status && answer.1.contains(text), "{path}: {answer:?}");
    }
    cut.exchange(http::Request::post("/v3/kv/put").header("grpc-timeout", "1S"), r#"{"key": "YQ=="}"#).await;
    assert_eq!(metric(&cut, "etcd_server_proposals_failed_total").await, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_count_calls_and_have_the_names_of_etcd() {
    let test = nodes_with(1, |builder| builder.bytes_max(1 << 20)).await;
    let use_port = async |port: &Port| {
        port.send(PUT, put("a", vec![0; 9_000])).await.unwrap();
        port.post("/v3/kv/put", "{}").await;
        drop(port.watch_all(WatchCreateRequest::default()).await);
    };
    use_port(&test[0]).await;
    let handled = async |code, method| {
        metric(&test[0], &format!(r#"grpc_server_handled_total{{grpc_code="{code}",grpc_method="{method}""#)).await
    };
    assert_eq!([handled("OK", "Put").await, handled("InvalidArgument", "Put").await], [1.0, 1.0]);
    until(async || handled("Canceled", "Watch").await == 1.0).await;
    assert_eq!(metric(&test[0], r#"grpc_server_handling_seconds_count{grpc_method="Put""#).await, 2.0);
    assert_eq!(metric(&test[0], "etcd_server_proposals_failed_total").await, 0.0);
    assert_eq!(metric(&test[0], "etcd_server_quota_backend_bytes").await, 1_048_576.0);
    assert!(metric(&test[0], "etcd_mvcc_db_total_size_in_bytes").await > 9_000.0);
    assert!(metric(&test[0], "etcd_disk_wal_fsync_duration_seconds_count").await > 0.0);

    let Some((_etcd, address)) = Etcd::start_with("http", &["--metrics=extensive".into()]).await else { return };
    let etcd = Port::at(address).await;
    use_port(&etcd).await;
    let (ours, theirs) = (test[0].get("/metrics").await.1, etcd.get("/metrics").await.1);
    for line in ours.lines() {
        let series = if line.starts_with('#') { line } else { line.split(' ').next().unwrap() };
        assert!(theirs.contains(series.split("{le=").next().unwrap()), "{line}");
    }
}
