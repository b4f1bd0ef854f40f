//! Generates the RPC bindings. For each service it writes `impl Trait for Layered<S, L>`, `RemoteX` (the
//! trait over a tonic channel), the constructors `direct_x`, `remote_x` and `serve_x`, and a dispatcher for
//! multiplexed calls. It also writes the enum `Rpc` of all methods.

use std::collections::BTreeSet;
use std::fmt::Write;

use tonic_prost_build::FileDescriptorSet;

struct Method {
    /// Name in the .proto file.
    name: String,
    /// Name of the trait's function.
    function: String,
    input: String,
    output: String,
    sends_stream: bool,
    returns_stream: bool,
}

struct Service {
    name: String,
    /// Snake-case name, used in tonic's generated modules and in our functions.
    module: String,
    methods: Vec<Method>,
}

impl Service {
    /// Whether it has the methods that `reads` and `appends` implement.
    fn is_volume(&self) -> bool {
        self.name == "Volume"
    }

    fn server_trait(&self) -> String {
        format!("v1::{}_server::{}", self.module, self.name)
    }

    /// The server trait with concrete stream types, so that it can be used as `dyn`.
    fn object_safe_trait(&self) -> String {
        let streams: Vec<_> = self
            .methods
            .iter()
            .filter(|m| m.returns_stream)
            .map(|m| format!("{}Stream = BoxStream<{}>", m.name, m.output))
            .collect();
        if streams.is_empty() {
            self.server_trait()
        } else {
            format!("{}<{}>", self.server_trait(), streams.join(", "))
        }
    }
}

impl Method {
    fn request(&self) -> String {
        if self.sends_stream { format!("Streaming<{}>", self.input) } else { self.input.clone() }
    }

    fn reply(&self) -> String {
        if self.returns_stream { format!("Self::{}Stream", self.name) } else { self.output.clone() }
    }
}

/// Returns the source text of `bindings.rs`.
pub fn generate(descriptors: &FileDescriptorSet) -> String {
    let services = services(descriptors);
    let mut out = String::new();
    // Writing to a String never fails.
    let _ = write_rpcs(&mut out, &services);
    let _ = write_payloads(&mut out, &services);
    for service in &services {
        let _ = write_layered(&mut out, service);
        let _ = write_remote(&mut out, service);
        let _ = write_dispatcher(&mut out, service);
        let _ = write_constructors(&mut out, service);
    }
    out
}

fn services(descriptors: &FileDescriptorSet) -> Vec<Service> {
    let declared = descriptors.file.iter().flat_map(|file| &file.service);
    declared
        .map(|service| Service {
            name: service.name().to_owned(),
            module: snake(service.name()),
            methods: service
                .method
                .iter()
                .map(|method| Method {
                    name: method.name().to_owned(),
                    function: snake(method.name()),
                    input: message(method.input_type()),
                    output: message(method.output_type()),
                    sends_stream: method.client_streaming(),
                    returns_stream: method.server_streaming(),
                })
                .collect(),
        })
        .collect()
}

/// `.haystore.v1.ReadItem` becomes `v1::ReadItem`.
fn message(full_name: &str) -> String {
    format!("v1::{}", full_name.rsplit('.').next().unwrap_or(full_name))
}

fn snake(name: &str) -> String {
    let mut out = String::new();
    for (i, c) in name.chars().enumerate() {
        if c.is_ascii_uppercase() && i > 0 {
            out.push('_');
        }
        out.push(c.to_ascii_lowercase());
    }
    out
}

fn write_rpcs(out: &mut String, services: &[Service]) -> std::fmt::Result {
    let all: Vec<_> = services.iter().flat_map(|s| s.methods.iter().map(move |m| (s, m))).collect();
    let names = |f: &dyn Fn(&Service, &Method) -> String| {
        all.iter().map(|(s, m)| f(s, m)).collect::<Vec<_>>().join("\n        ")
    };
    let variants = names(&|s, m| format!("/// `{}.{}`\n        {}{},", s.name, m.name, s.name, m.name));
    let list = names(&|s, m| format!("Self::{}{},", s.name, m.name));
    let services_of = names(&|s, m| format!("Self::{}{} => {:?},", s.name, m.name, s.module));
    let names_of = names(&|s, m| format!("Self::{}{} => {:?},", s.name, m.name, m.function));
    writeln!(
        out,
        "/// The methods of all internal RPC services.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Rpc {{
        {variants}
        }}
        impl Rpc {{
            /// All methods, indexed by discriminant.
            pub const ALL: &'static [Rpc] = &[{list}];
            /// Returns the service name in snake case.
            pub fn service(self) -> &'static str {{ match self {{ {services_of} }} }}
            /// Returns the method name in snake case.
            pub fn name(self) -> &'static str {{ match self {{ {names_of} }} }}
        }}"
    )
}

/// Implements `Payload` for every message, so that layers can measure its size. Streams are measured where
/// they are wrapped.
fn write_payloads(out: &mut String, services: &[Service]) -> std::fmt::Result {
    let methods = services.iter().flat_map(|s| &s.methods);
    let messages: BTreeSet<_> = methods.flat_map(|m| [&m.input, &m.output]).collect();
    for message in messages {
        writeln!(out, "impl Payload for {message} {{ fn size(&self) -> usize {{ self.encoded_len() }} }}")?;
    }
    Ok(())
}

fn write_stream_types(out: &mut String, service: &Service) -> std::fmt::Result {
    for m in service.methods.iter().filter(|m| m.returns_stream) {
        writeln!(out, "    type {}Stream = BoxStream<{}>;", m.name, m.output)?;
    }
    Ok(())
}

fn write_signature(out: &mut String, m: &Method) -> std::fmt::Result {
    writeln!(
        out,
        "    async fn {}(&self, request: Request<{}>) -> Result<Response<{}>, Status> {{",
        m.function,
        m.request(),
        m.reply()
    )
}

fn write_layered(out: &mut String, service: &Service) -> std::fmt::Result {
    writeln!(
        out,
        "#[tonic::async_trait]\nimpl<S: {} + ?Sized, L: Layer> {} for Layered<S, L> {{",
        service.object_safe_trait(),
        service.server_trait()
    )?;
    write_stream_types(out, service)?;
    for m in &service.methods {
        write_signature(out, m)?;
        writeln!(
            out,
            "        self.layer.around(Rpc::{}{}, request, |request| self.inner.{}(request)).await\n    }}",
            service.name, m.name, m.function
        )?;
    }
    writeln!(out, "}}")
}

fn write_remote(out: &mut String, service: &Service) -> std::fmt::Result {
    let Service { name, module, .. } = service;
    let client = format!("v1::{module}_client::{name}Client");
    let configured = |channel: &str| {
        format!(
            "{client}::new({channel}).max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX)"
        )
    };
    let streams = service.methods.iter().any(|m| m.sends_stream || m.returns_stream);
    let (bulk_field, bulk_init, bulk) = if service.is_volume() {
        (", bulk: Channel".to_owned(), ", bulk".to_owned(), "bulk")
    } else if streams {
        (format!(", bulk: {client}<Channel>"), format!(", bulk: {}", configured("bulk")), "bulk")
    } else {
        (String::new(), String::new(), "_bulk")
    };
    let (reads_field, reads_init) = match service.is_volume() {
        true => ("reads: ReadChannels, ", "reads: ReadChannels::beside(&small), "),
        false => ("", ""),
    };
    let small_init = configured("small");
    writeln!(
        out,
        "/// Network client for the `{name}` service. Small unary calls are multiplexed over one stream.
        /// Streaming calls use the bulk connection.
        pub struct Remote{name} {{ {reads_field}multiplexer: Multiplexer, small: {client}<UnaryChannel>{bulk_field} }}
        impl Remote{name} {{
            /// Creates a client that uses `small` for unary calls and `bulk` for streaming calls.
            pub fn new(small: UnaryChannel, {bulk}: Channel) -> Self {{
                let multiplexer = Multiplexer::new(small.clone(), \"/haystore.v1.{name}/Carry\");
                Self {{ {reads_init}multiplexer, small: {small_init}{bulk_init} }}
            }}
        }}
        #[tonic::async_trait]
        impl {} for Remote{name} {{",
        service.server_trait()
    )?;
    write_stream_types(out, service)?;
    for m in &service.methods {
        write_signature(out, m)?;
        let (name, function) = (&m.name, &m.function);
        match (m.sends_stream, m.returns_stream) {
            (false, false) => writeln!(
                out,
                "        match self.multiplexer.call({name:?}, request).await {{
                    Dispatch::Multiplexed(reply) => reply,
                    Dispatch::OwnStream(request) => self.small.clone().{function}(attach_request_id(request)).await,
                }}"
            )?,
            (false, true) if service.is_volume() && name == "Read" => {
                writeln!(out, "        self.reads.read(attach_request_id(request)).await")?;
            }
            (false, true) => {
                writeln!(out, "        self.bulk.clone().{function}(attach_request_id(request)).await.map(boxed)")?;
            }
            (true, false) if service.is_volume() => writeln!(
                out,
                "        let (request, failed) = outbound(attach_request_id(request));
                let call = appends::send(self.bulk.clone(), appends::{}_PATH, request);
                reset_on_failure(call, failed).await",
                function.to_uppercase()
            )?,
            (true, returns_stream) => {
                writeln!(out, "        let mut client = self.bulk.clone();")?;
                writeln!(out, "        let (request, failed) = outbound(attach_request_id(request));")?;
                let map = if returns_stream { ".map(boxed)" } else { "" };
                writeln!(out, "        reset_on_failure(client.{function}(request), failed).await{map}")?;
            }
        }
        writeln!(out, "    }}")?;
    }
    writeln!(out, "}}")
}

fn write_dispatcher(out: &mut String, service: &Service) -> std::fmt::Result {
    let Service { name, module, .. } = service;
    writeln!(
        out,
        "/// Returns the dispatcher for `{name}` calls that arrive on a multiplexed stream.
        fn dispatcher_for_{module}<S: {} + ?Sized>(service: Arc<Layered<S, Arc<Guard>>>) -> Dispatcher {{
            Arc::new(move |method, call| {{
                let service = service.clone();
                Some(match method {{",
        service.object_safe_trait()
    )?;
    for m in service.methods.iter().filter(|m| !m.sends_stream && !m.returns_stream) {
        let (name, function) = (&m.name, &m.function);
        writeln!(
            out,
            "            b{name:?} => call.run(|request| async move {{ {}::{function}(&*service, request).await }}),",
            service.server_trait()
        )?;
    }
    writeln!(out, "            _ => return None,\n        }})\n    }})\n}}")
}

/// The constructors take trait objects. Generic ones would compile the layers again for each implementation.
fn write_constructors(out: &mut String, service: &Service) -> std::fmt::Result {
    let Service { name, module, .. } = service;
    let service_trait = service.object_safe_trait();
    let volume = if service.is_volume() { "Some(layered.clone())" } else { "None" };
    writeln!(
        out,
        "/// Returns an in-process `{name}` client that calls as `peer`. Calls pass through the client
        /// layer and `guard` to `core` without serialization.
        pub fn direct_{module}(core: Dyn{name}, guard: Arc<Guard>, peer: Peer) -> Dyn{name} {{
            Arc::new(Layered {{ inner: core, layer: Stack(ClientLayer::in_process(peer), guard) }})
        }}
        /// Returns a network client for the `{name}` service that authenticates with `credentials`.
        pub fn remote_{module}(channels: Channels, credentials: Credentials) -> Dyn{name} {{
            let remote = Arc::new(Remote{name}::new(channels.small, channels.bulk));
            Arc::new(Layered {{ inner: remote, layer: ClientLayer::remote(credentials) }})
        }}
        type Guarded{name} = Layered<dyn {service_trait}, Arc<Guard>>;
        /// Wraps the `{name}` service in `guard`, ready to be added to a tonic server.
        pub fn serve_{module}(
            core: Dyn{name}, guard: Arc<Guard>,
        ) -> Gate<v1::{module}_server::{name}Server<Guarded{name}>> {{
            let layered = Arc::new(Layered {{ inner: core, layer: guard.clone() }});
            let service = v1::{module}_server::{name}Server::from_arc(layered.clone())
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX);
            Gate::new(service, guard, dispatcher_for_{module}(layered.clone()), {volume})
        }}"
    )
}
