//! Health checks, metrics, the OpenAPI document and the web pages.

use hay_common::error::ErrorCode::*;
use serde_json::{Map, Value};

use crate::*;

pub static GET_OPENAPI: Endpoint<(), Map<String, Value>> =
    Endpoint::get("/api/nfs/openapi.json", "getOpenapi", AccessLevel::Authenticated)
        .summary("Returns this document.");

pub static GET_HEALTH: Endpoint<(), Binary> = Endpoint::get("/healthz", "getHealth", AccessLevel::Public)
    .summary("Returns 200 while the process is running.")
    .binary_reply("text/plain")
    .lenient();

pub static GET_READINESS: Endpoint<(), Readiness> =
    Endpoint::get("/readyz", "getReadiness", AccessLevel::Public)
        .summary("Returns 200 when every role is ready, otherwise 503.")
        .other_responses(&[(503, BodyType::of::<Readiness>())])
        .query(&[Parameter::text(
            "for",
            "With `traffic`, returns 503 only if this gateway should leave its load balancer, because \
                 it has reached no serving filer for 10 seconds.",
        )])
        .lenient();

pub static GET_METRICS: Endpoint<(), Binary> =
    Endpoint::get("/metrics", "getMetrics", AccessLevel::Administrator)
        .summary("Returns Prometheus metrics. A gateway can be configured to serve them without a token.")
        .binary_reply("text/plain")
        .lenient();

pub static GET_UPLOAD_PAGE: Endpoint<(), Binary> =
    Endpoint::get("/ui/upload", "getUploadPage", AccessLevel::Public)
        .summary("Returns the browser upload page.")
        .binary_reply("text/html")
        .lenient();

pub static GET_UPLOAD_STYLE: Endpoint<(), Binary> =
    Endpoint::get("/ui/upload.css", "getUploadStyle", AccessLevel::Public)
        .summary("Returns the upload page's stylesheet.")
        .binary_reply("text/css")
        .lenient();

pub static GET_UPLOAD_SCRIPT: Endpoint<(), Binary> =
    Endpoint::get("/ui/upload.js", "getUploadScript", AccessLevel::Public)
        .summary("Returns the upload page's script.")
        .binary_reply("text/javascript")
        .lenient();

pub static GET_TUS_SCRIPT: Endpoint<(), Binary> =
    Endpoint::get("/ui/tus.min.js", "getTusScript", AccessLevel::Public)
        .summary("Returns tus-js-client, which the upload page uses, with its licences.")
        .binary_reply("text/javascript")
        .lenient();

pub static GET_PRESIGNED_SCRIPT: Endpoint<(), Binary> =
    Endpoint::get("/ui/presigned.js", "getPresignedScript", AccessLevel::Public)
        .summary("Returns the script of the page that a presigned upload URL shows.")
        .binary_reply("text/javascript")
        .lenient();

pub static GET_CONSOLE: Endpoint<(), Binary> = Endpoint::get("/ui/", "getConsole", AccessLevel::Public)
    .summary("Returns the web console. `/ui`, and `/` in a browser, redirect to it.")
    .binary_reply("text/html")
    .lenient();

pub static GET_CONSOLE_FILE: Endpoint<(), Binary> =
    Endpoint::get("/ui/console/{*file}", "getConsoleFile", AccessLevel::Public)
        .summary("Returns a script, stylesheet, image, font or licence of the web console.")
        .binary_reply("*/*")
        .lenient()
        .errors(&[NotFound]);
