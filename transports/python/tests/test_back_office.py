from collections.abc import Mapping
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from typing import Any

import httpx
import pytest

import twinmesh
from harness import WAIT_SECONDS, Cluster, free_address, take_event, until
from twinmesh import Agent, ChangePlan, Client


@pytest.mark.parametrize(
    ("typed", "name"),
    [
        (twinmesh.Alarm, "AlarmOccurrence"),
        (twinmesh.AlarmNote, "AlarmNote"),
        (twinmesh.AlarmStamp, "AlarmStamp"),
        (twinmesh.Change, "Change"),
        (twinmesh.ChangeCounts, "ChangeCounts"),
        (twinmesh.ChangeLine, "ChangeListItem"),
        (twinmesh.ChangeListed, "ChangeListed"),
        (twinmesh.ChangePlan, "ChangeInput"),
        (twinmesh.ChangePreview, "ChangePreview"),
        (twinmesh.Series, "TwinSeries"),
        (twinmesh.Site, "Site"),
        (twinmesh.SiteProblem, "SiteProblem"),
        (twinmesh.SiteSettings, "SitePut"),
        (twinmesh.SiteSummary, "SiteSummary"),
    ],
)
def test_types_match_the_openapi_description(schemas: dict[str, Any], typed: Any, name: str) -> None:
    assert typed.__annotations__.keys() <= schemas[name]["properties"].keys()
    assert not typed.__optional_keys__ & set(schemas[name].get("required", []))


@pytest.fixture(scope="module")
def schemas(cluster: Cluster) -> Any:
    return httpx.get(cluster.urls["n1"] + "/openapi.json", trust_env=False).json()["components"]["schemas"]


def is_complete(body: Mapping[str, Any], typed: Any) -> bool:
    return bool(typed.__required_keys__ <= body.keys())


def test_an_action_reaches_only_the_listed_occurrence_of_an_alarm(client: Client, agent: Agent) -> None:
    agent.report("oven", {"on": True})
    agent.send_alarm("oven", "too hot", "major")
    first = until(lambda: next(client.alarms(twin_id="oven"), None))
    assert is_complete(first, twinmesh.Alarm)
    assert not list(client.alarms(twin_id="oven", severity="critical"))
    assert client.acknowledge_alarm(first, "called")["notes"][0]["text"] == "called"
    assert not list(client.alarms(twin_id="oven", acknowledged=False))
    assert client.clear_alarm(first)["ending"] == "manual"
    assert [alarm["number"] for alarm in client.alarms(twin_id="oven", state="cleared")] == [first["number"]]
    agent.send_alarm("oven", "too hot", "major")
    second = until(lambda: next(client.alarms(twin_id="oven"), None))
    with pytest.raises(twinmesh.NotFound):
        client.clear_alarm(first)
    client.clear_alarm(second)


def test_sites_are_changed_listed_and_deleted(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("twinmesh._back_office.PAGE_ITEMS", 1)
    client.put_site("kiosk", {"title": "Kiosk", "timeZone": "Europe/Berlin"})
    client.put_site("kiosk", {"title": None, "tags": {"size": Decimal("12.5")}})
    site = client.get_site("kiosk")
    assert is_complete(site, twinmesh.Site)
    assert (site["title"], site["timeZone"], site["tags"]) == (None, "Europe/Berlin", {"size": 12.5})
    assert {"kiosk", "store-1"} <= {site["id"] for site in client.sites()}
    (summary,) = client.site_summaries("store-1")
    assert is_complete(summary, twinmesh.SiteSummary)
    client.put_twin("kiosk-till", site="kiosk")
    with pytest.raises(twinmesh.Conflict, match="site-not-empty"):
        client.delete_site("kiosk")
    client.delete_site("kiosk", cascade=True)
    with pytest.raises(twinmesh.NotFound):
        client.delete_site("kiosk")


def test_series_are_read_within_a_range(client: Client, agent: Agent) -> None:
    client.request("PUT", "/series/level", json={"path": "properties.reported.level", "where": "deviceId = 'tank'"})
    agent.report("tank", {"level": 4.5})
    until(lambda: agent.get_twin("tank")["link"] == "attached")
    at, low, high = until(lambda: client.get_series("tank", "level")["points"])[0]
    assert client.list_series("tank")[0]["points"] == [(at, 4.5, 4.5)] == [(at, low, high)]
    start = datetime.fromisoformat(at.replace("Z", "+00:00")).astimezone(timezone(timedelta(hours=2)))
    assert client.get_series("tank", "level", start=start, step="PT1H")["step"] == "PT1H"
    assert client.get_series("tank", "level", start=start)["points"]
    assert not client.get_series("tank", "level", end=start)["points"]
    with pytest.raises(ValueError, match="time zone"):
        client.get_series("tank", "level", start=datetime.now())


def price(client: Client, twin_id: str) -> Any:
    return client.get_twin(twin_id)["properties"]["desired"]["price"]


def test_a_change_is_previewed_approved_and_reverted(client: Client) -> None:
    for site in ("wave-1", "wave-2"):
        client.put_site(site)
        client.put_twin(f"{site}-label", site=site, desired={"price": 1})
    plan: ChangePlan = {"id": "waves", "where": "STARTSWITH(deviceId, 'wave-')", "desired": {"price": Decimal("2.49")}, "settle": "PT1S", "approve": True}
    plan["waves"] = [{"sites": ["wave-1"]}, {"percent": 100}]
    plan["next"] = {"appliedPercent": 0}
    preview = client.preview_change(plan)
    assert is_complete(preview, twinmesh.ChangePreview) and preview["twins"] == 2
    assert is_complete(client.start_change(plan), twinmesh.Change)
    with pytest.raises(twinmesh.ChangeNotCompleted, match="paused") as paused:
        client.wait_for_change("waves", timeout=WAIT_SECONDS)
    assert [price(client, "wave-1-label"), price(client, "wave-2-label")] == [2.49, 1]
    client.approve_change("waves", paused.value.change["wave"])
    assert client.wait_for_change("waves", timeout=WAIT_SECONDS)["counts"]["pending"] == 2
    assert [site["site"] for site in client.get_change("waves", by_site=True)["sites"]] == ["wave-1", "wave-2"]
    assert client.revert_change("waves")["id"] == client.list_changes()[0]["id"] == "waves-revert"
    until(lambda: price(client, "wave-2-label") == 1)


def test_a_list_with_a_refused_line_changes_nothing_until_it_is_resumed(client: Client) -> None:
    client.put_twin("listed", desired={"price": 1})
    client.start_change({"id": "list", "list": True})
    with pytest.raises(twinmesh.ChangeNotCompleted, match="listing"):
        client.wait_for_change("list")
    listed = client.put_change_twins("list", [{"id": twin_id, "desired": {"price": Decimal("0.30")}} for twin_id in ("listed", "unlisted")])
    assert [fault["deviceId"] for fault in listed["faults"]] == ["unlisted"]
    with pytest.raises(twinmesh.ChangeNotCompleted):
        client.wait_for_change("list")
    assert price(client, "listed") == 1
    client.resume_change("list")
    until(lambda: price(client, "listed") == 0.3)


def test_a_change_is_paused_and_cancelled(client: Client) -> None:
    client.start_change({"id": "later", "where": "deviceId = 'none'", "desired": {"a": 1}, "startAt": (datetime.now(timezone.utc) + timedelta(1)).isoformat()})
    with pytest.raises(twinmesh.ChangeNotCompleted, match="scheduled"):
        client.wait_for_change("later", timeout=0)
    assert client.pause_change("later")["state"] == "paused"
    assert client.cancel_change("later")["state"] == "cancelled"


def test_decimals_return_exactly(cluster: Cluster, agent: Agent) -> None:
    texts = ["1.99", "0.10", "2.00", "-0.07", "1E+3", "1E-7", "9999999999999.99", "0.123456789012345", "4503599627370495", "51.248178375505404"]
    prices = {f"p{index}": Decimal(text) for index, text in enumerate(texts)}
    with Client(cluster.urls["n1"], token_file=cluster.token_file, decimals=True) as client, client.events(prefix="exact") as stream:
        client.put_twin("exact", site="store-1", desired={"prices": prices})
        assert client.get_twin("exact")["properties"]["desired"]["prices"] == prices
        agent.report("exact", {"price": Decimal("1.99")})
        assert take_event(stream, "reported")["ops"][0]["value"] == Decimal("1.99")
    with Agent(cluster.folder / "box/agent.sock", decimals=True) as exact:
        assert until(lambda: exact.get_twin("exact")["desired"])["prices"] == prices


@pytest.mark.parametrize("value", [Decimal(1) / 3, Decimal("9007199254740993"), Decimal("1E+999999"), Decimal("1E-400"), Decimal("NaN"), Decimal("sNaN")])
def test_a_decimal_that_would_be_rounded_is_refused(value: Decimal) -> None:
    with pytest.raises(ValueError, match="exactly"):
        Client(f"http://{free_address()}", token="t", retry_for=0).put_twin("a", desired={"prices": [value]})
